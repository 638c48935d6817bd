// One workflow: its summary and actions, and tabs for the graph, the tasks and the artifacts.

import { html, useMemo, useState } from "../vendor/htm-preact.js";
import { pathOf, write } from "../api.js";
import { ago, route, runTime } from "../format.js";
import { useAllowed, useChanges, useEvent, useNow, useObject } from "../live.js";
import { Action, Badge, Card, Empty, Facts, Heading, Notice, loaded, toneOf } from "../ui.js";
import { Artifacts } from "../workflow/artifacts.js";
import { FileBar, Files, fileSummary, useFiles } from "../workflow/files.js";
import { Graph } from "../workflow/graph.js";
import { graphOf, isFailure, isFinished, isTask, nodesOf, summary, withPods } from "../workflow/model.js";
import { isSuspended, lostNodes, messageOf, runOf } from "../workflow/run.js";
import { Selection, TaskBar, TaskList } from "../workflow/tasks.js";
import { Timeline } from "../workflow/timeline.js";

const TABS = { "": "Graph", tasks: "Tasks", artifacts: "Artifacts" };
const QUEUE_TABS = { "": "Tasks", tasks: "Pods" };
const MAX_NAMED = 3;

function Actions({ workflow }) {
  const { metadata, spec, status = {} } = workflow;
  // Without quorum the request is accepted, and the workflow does not show it yet.
  const [stopped, setStopped] = useState();
  const { namespace, name, uid } = metadata;
  const mayDelete = useAllowed("delete", "workflows", namespace);
  const mayChange = useAllowed("patch", "workflows", namespace);
  if (!mayChange) return mayChange === false && html`<span class="muted">Read-only</span>`;
  const patch = (change) =>
    write(
      "PATCH",
      pathOf("workflows", namespace, name),
      { metadata: { uid }, ...change },
      "application/merge-patch+json",
    );
  const stop = async () => {
    if (!confirm(`Stop ${name}? Its running tasks fail.`)) return;
    await patch({ spec: { shutdown: "Stop" } });
    setStopped(metadata.resourceVersion);
  };
  const retry = () => patch({ status: { action: { retry: { restart: "" } } } });
  const remove = async () => {
    if (!confirm(`Delete ${name} with its logs and artifacts? Files in volumes stay.`)) return;
    await write("DELETE", pathOf("workflows", namespace, name), { preconditions: { uid } });
    location.hash = "#/workflows";
  };
  if (isFinished(status.phase)) {
    const again = runOf(workflow).needsCommand
      ? html`<span class="muted">To retry, repeat the command: the tasks need its files.</span>`
      : html`<${Action} key="retry" primary run=${retry}>Retry failed tasks<//>`;
    return html`
      ${isFailure(status.phase) && again}
      ${mayDelete && html`<${Action} key="delete" run=${remove}>Delete<//>`}
    `;
  }
  if (stopped === metadata.resourceVersion) return html`<span class="muted">Stopping once the cluster has quorum…</span>`;
  if (spec.shutdown) return html`<span class="muted">Stopping…</span>`;
  const resume = () => patch({ spec: { suspend: null }, status: { action: { resume: { selector: "" } } } });
  return html`
    ${isSuspended(workflow) && html`<${Action} key="resume" primary run=${resume}>Resume<//>`}
    <${Action} key="stop" run=${stop}>Stop<//>
  `;
}

/** Links to the claims that the workflow names, also through a parameter. */
function volumeLinks({ metadata, spec, status }) {
  const { volumes = [], arguments: given } = status?.storedWorkflowTemplateSpec ?? spec;
  const parameter = (tag, name) => given?.parameters?.find((entry) => entry.name === name)?.value ?? tag;
  const names = volumes.map((volume) =>
    volume.persistentVolumeClaim?.claimName?.replace(/{{workflow\.parameters\.(.*?)}}/g, parameter),
  );
  const claims = [...new Set(names)].filter((name) => name && !name.includes("{{"));
  return (
    claims.length > 0 &&
    claims.map((name) => html`<a href=${route(["volumes", metadata.namespace, name])}>${name}</a> `)
  );
}

function Details({ workflow, parameters }) {
  const { namespace, name } = workflow.metadata;
  const status = workflow.status ?? {};
  const runs = !isFinished(status.phase);
  const now = useNow(runs);
  const selector = runs ? `workflows.argoproj.io/workflow=${name}` : null;
  const pods = useChanges("pods", namespace, selector, (pod) => isFinished(pod.status.phase)).data;
  const recorded = useMemo(() => nodesOf(workflow), [workflow]);
  const nodes = useMemo(() => withPods(recorded, pods ?? []), [recorded, pods]);
  const tasks = useMemo(() => nodes.filter(isTask), [nodes]);
  const isNarrow = useEvent(window, "resize", () => innerWidth <= 700);
  const graph = useMemo(() => graphOf(nodes, isNarrow), [nodes, isNarrow]);
  const run = runOf(workflow);
  const files = useFiles(run.hasQueue && status.phase ? workflow : null, { limit: MAX_NAMED }).data;

  const { tab = "", task } = parameters;
  const link = (more) => route(["workflows", namespace, name], { tab, ...more });
  const selection = html`<${Selection} key=${task} id=${task} graph=${graph} tasks=${tasks} workflow=${workflow} link=${link} />`;
  const content = () => {
    if (files && tab === "") return html`<${Files} workflow=${workflow} parameters=${parameters} link=${link} />`;
    if (tasks.length === 0) {
      const why = runs
        ? "They appear as they start. If none does, check quorum on the Cluster page."
        : "None was started.";
      return html`<${Card}><${Empty} title="No tasks">${why}<//><//>`;
    }
    if (tab === "artifacts")
      return html`<${Artifacts} workflow=${workflow} tasks=${tasks} parameters=${parameters} link=${link} />`;
    if (tab === "tasks") return html`${selection}<${Card}><${TaskList} workflow=${workflow} tasks=${tasks} link=${link} /><//>`;
    return html`
      <${Graph} graph=${graph} isVertical=${isNarrow} selected=${task} link=${link} />
      ${selection}
      <${Timeline} tasks=${tasks} end=${runs ? now : Date.parse(status.finishedAt)} link=${link} />
    `;
  };
  const facts = {
    Tasks: files ? fileSummary(files) : !run.hasQueue && summary(tasks),
    Workflow: run.title && name,
    User: run.user,
    Namespace: namespace,
    Started: ago(status.startedAt),
    Duration: runTime(status),
    Volumes: volumeLinks(workflow),
    Command: run.command && html`<code>${run.command}</code>`,
    Results: files && html`<code>gaggle workflow cp -n ${namespace} ${name} DIRECTORY</code>`,
  };
  const failedFiles = files?.items.filter((file) => file.state === "Failed") ?? [];
  const named = failedFiles.map((file, index) => html`${index ? ", " : ": "}<a href=${link({ tab: "", file: file.name })}>${file.name}</a>`);
  const lost = lostNodes(workflow);
  const failed = tasks.filter((entry) => isFailure(entry.phase) && !entry.isSuperseded);
  // The results of `gaggle map` are in its volume, and linked from the tasks.
  const tabs = Object.entries(files ? QUEUE_TABS : TABS).filter(([key]) => key !== "artifacts" || !run.volume);
  return html`
    ${status.message && html`<${Notice} tone=${toneOf(status.phase)}>${messageOf(workflow, failed)}${!runs && named}${!runs && files?.counts.Failed > MAX_NAMED && ", …"}<//>`}
    ${lost.length > 0 && html`<${Notice}>Work on ${lost.join(", ")} was lost, and started again.<//>`}
    <${Card}><${Facts} facts=${facts} />${files ? html`<${FileBar} overview=${files} />` : html`<${TaskBar} tasks=${tasks} />`}<//>
    <nav class="tabs" aria-label="Views">
      ${tabs.map(([key, label]) => html`<a href=${link({ tab: key })} aria-current=${key === tab ? "page" : null}>${label}</a>`)}
    </nav>
    ${content()}
  `;
}

export function Workflow({ namespace, name, parameters }) {
  const source = useObject("workflows", namespace, name);
  const badge = source.data && html`<${Badge} label=${isSuspended(source.data) ? "Suspended" : (source.data.status?.phase ?? "Pending")} />`;
  return html`
    <${Heading} trail=${[["Workflows", "#/workflows"]]} title=${(source.data && runOf(source.data).title) ?? name} badge=${badge}>
      ${source.data && html`<${Actions} workflow=${source.data} />`}
    <//>
    ${loaded(source, (workflow) =>
      workflow
        ? html`<${Details} workflow=${workflow} parameters=${parameters} />`
        : html`<${Card}><${Empty} title="This workflow does not exist">It may have been deleted: see <a href="#/workflows">Workflows</a>.<//><//>`,
    )}
  `;
}
