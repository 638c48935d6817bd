// The list of workflows, newest first.

import { html, useState } from "../vendor/htm-preact.js";
import { ago, count, number, routeTo, runTime } from "../format.js";
import { useAllowed, useList, useNow } from "../live.js";
import { Badge, Bar, Card, Empty, Heading, Table, loaded, namespaceColumn, toneOf } from "../ui.js";
import { isFailure, isFinished } from "../workflow/model.js";
import { messageOf, runOf } from "../workflow/run.js";

const RECENT_ROWS = 3;

function progress({ status }) {
  const [done, total] = (status?.progress ?? "0/0").split("/").map(Number);
  const parts = isFailure(status?.phase)
    ? [
        ["good", done],
        ["bad", total - done],
      ]
    : [[toneOf(status?.phase), done]];
  return html`<span class="progress">
    <${Bar} parts=${parts} total=${total} />${number(done)} of ${number(total)}
  </span>`;
}

function name(workflow) {
  const { title, command } = runOf(workflow);
  return html`<span>
    <a href=${routeTo("workflows", workflow)}>${title ?? workflow.metadata.name}</a>
    ${command && html`<code class="command" title=${command}>${command}</code>`}
  </span>`;
}

function matches(workflow, filter) {
  const { title, command, user } = runOf(workflow);
  const text = [workflow.metadata.name, title, command, user, workflow.status?.phase].join(" ").toLowerCase();
  return filter.split(" ").every((word) => text.includes(word.toLowerCase()));
}

const created = ({ metadata }) => Date.parse(metadata.creationTimestamp);
const newestFirst = (workflows) => workflows.toSorted((a, b) => created(b) - created(a));

const columnsFor = (workflows, namespace) => ({
  Name: name,
  User: workflows.some((workflow) => runOf(workflow).user) && ((workflow) => runOf(workflow).user),
  Namespace: namespaceColumn(namespace),
  Status: ({ status }) => html`<${Badge} label=${status?.phase ?? "Pending"} />`,
  Tasks: progress,
  Started: ({ status }) => ago(status?.startedAt),
  Duration: ({ status }) => runTime(status ?? {}),
  Message: (workflow) => messageOf(workflow),
});

/** For the start page: the unfinished workflows, and then the newest. */
export function RecentRuns({ namespace }) {
  const all = newestFirst(useList("workflows", namespace, { table: true }).data ?? []);
  const rows = all.sort((a, b) => isFinished(a.status?.phase) - isFinished(b.status?.phase));
  const table = html`<${Table} columns=${columnsFor(rows, namespace)} rows=${rows} first=${RECENT_ROWS} />`;
  return rows.length > 0 && html`<${Card} title="Recent runs">${table}<//>`;
}

export function Workflows({ namespace }) {
  useNow();
  const [filter, setFilter] = useState("");
  const workflows = useList("workflows", namespace, { table: true });
  const maySubmit = useAllowed("create", "workflows", namespace || "default");
  const list = (items) => {
    const rows = newestFirst(items.filter((workflow) => matches(workflow, filter)));
    return html`
      <div class="subheading">
        <span class="muted">${count(rows.length, "workflow")}</span>
        <input type="search" aria-label="Filter workflows" placeholder="Name, user, command or status" value=${filter} onInput=${(event) => setFilter(event.target.value)} />
      </div>
      ${
        rows.length
          ? html`<${Table} columns=${columnsFor(items, namespace)} rows=${rows} />`
          : html`<${Empty} title="No workflow matches">Shorten or clear the filter.<//>`
      }
    `;
  };
  return html`
    <${Heading} title="Workflows">${maySubmit && html`<a class="button primary" href="#/submit">Submit a workflow</a>`}<//>
    <${Card}>
      ${loaded(workflows, (items) =>
        items.length
          ? list(items)
          : html`<${Empty} title="No workflows">Start one with <code>gaggle workflow submit FILE</code> or <code>gaggle map</code>.<//>`,
      )}
    <//>
  `;
}
