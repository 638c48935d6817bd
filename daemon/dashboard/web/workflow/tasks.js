// Lists of tasks, and the details of the selected task or box.

import { html, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { get, pathOf } from "../api.js";
import { ago, route, runTime } from "../format.js";
import { useLoad } from "../live.js";
import { Log } from "../log.js";
import { Badge, Bar, Card, Empty, Facts, Notice, Table, toneOf } from "../ui.js";
import { artifactLink } from "./artifacts.js";
import { isFailure, summary, tally, templateOf } from "./model.js";
import { resultLink, runOf } from "./run.js";

function result(workflow, task) {
  const href = resultLink(workflow, task);
  return href && html`<a href=${href}>Open</a>`;
}

export function TaskBar({ tasks }) {
  const parts = tally(tasks).map(([phase, amount]) => [toneOf(phase), amount]);
  return html`<${Bar} parts=${parts} total=${parts.reduce((sum, [, amount]) => sum + amount, 0)} />`;
}

/** Failed tasks come first, then running ones. */
export function TaskList({ workflow, tasks, link, first }) {
  const [filter, setFilter] = useState("");
  const words = filter.toLowerCase().split(" ");
  const matches = (task) =>
    words.every((word) => `${task.displayName} ${task.phase} ${task.hostNodeName ?? ""}`.toLowerCase().includes(word));
  const rank = (task) => (isFailure(task.phase) && !task.isSuperseded ? 0 : task.phase === "Running" ? 1 : 2);
  const rows = tasks.filter(matches).sort((a, b) => rank(a) - rank(b));
  const columns = {
    Task: (task) => html`<a href=${link({ task: task.id })}>${task.displayName}</a>`,
    Status: (task) => html`<${Badge} label=${task.phase} />`,
    Node: (task) => task.hostNodeName,
    Duration: runTime,
    Result: runOf(workflow).volume && ((task) => result(workflow, task)),
    Message: (task) => task.message,
  };
  return html`
    <div class="subheading">
      <span class="muted">${summary(rows)}</span>
      <input type="search" aria-label="Filter tasks" placeholder="Name, status or node" onInput=${(event) => setFilter(event.target.value)} />
    </div>
    ${
      rows.length
        ? html`<${Table} columns=${columns} rows=${rows} rowKey=${(task) => task.id} first=${first} />`
        : html`<${Empty} title="No task matches">Shorten or clear the filter.<//>`
    }
  `;
}

function Values({ title, values = {}, artifact }) {
  const rows = [
    ...(values.parameters ?? []).map(({ name, value }) => [name, value]),
    ...(values.artifacts ?? []).map((entry) => [entry.name, artifact(entry)]),
    ["result", values.result],
    ["exit code", values.exitCode],
  ].filter(([, value]) => value !== undefined);
  return html`<div>
    <h3>${title}</h3>
    ${
      rows.length
        ? html`<dl class="values">${rows.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`
        : html`<p class="muted">None</p>`
    }
  </div>`;
}

function Task({ workflow, task, link }) {
  const { namespace } = workflow.metadata;
  const path = task.podName && pathOf("pods", namespace, task.podName);
  const pod = useLoad(path ? `${path} ${task.phase}` : null, (signal) => get(path, { signal })).data;
  const ended = pod?.status.containerStatuses?.[0].state.terminated;
  const facts = {
    Status: html`<${Badge} label=${task.phase} />`,
    Node: task.hostNodeName,
    Template: templateOf(task),
    Started: ago(task.startedAt),
    Duration: runTime(task),
    "Run time": ended && runTime(ended),
    "Peak use": pod?.status.conditions?.find(({ type }) => type === "gaggle.dev/PeakUse")?.message,
    Result: result(workflow, task),
    Pod: task.podName && html`<a href=${route(["pods", namespace, task.podName])}>${task.podName}</a>`,
  };
  return html`
    ${task.message && html`<${Notice} tone=${toneOf(task.phase)}>${task.message}<//>`}
    <${Facts} facts=${facts} />
    <div class="columns">
      <${Values} title="Inputs" values=${task.inputs} artifact=${(entry) => entry.path ?? "artifact"} />
      <${Values} title="Outputs" values=${task.outputs} artifact=${(entry) => artifactLink(entry, link)} />
    </div>
    ${task.podName && html`<${Log} namespace=${namespace} pod=${task.podName} version="${task.phase} ${task.hostNodeName}" />`}
  `;
}

export function Selection({ id, graph, tasks, workflow, link }) {
  const task = tasks.find((entry) => entry.id === id);
  const box = graph.boxes.get(id);
  const panel = useRef();
  useEffect(() => panel.current?.focus(), []);
  if (!task && !box) return null;
  const close = (event) => event.key === "Escape" && (location.hash = link());
  return html`<div class="selection" tabindex="-1" ref=${panel} onKeyDown=${close}>
    <${Card} title=${task?.displayName ?? box.label} actions=${html`<a class="button" href=${link()}>Close</a>`}>
      ${task ? html`<${Task} workflow=${workflow} task=${task} link=${link} />` : html`<${TaskList} workflow=${workflow} tasks=${box.tasks} link=${link} first=${10} />`}
    <//>
  </div>`;
}
