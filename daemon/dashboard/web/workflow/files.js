// The files of a run of `gaggle map`: the state, log and result of each.

import { html, useEffect, useRef, useState } from "../vendor/htm-preact.js";
import { download, get, pathOf, readBytes, withQuery } from "../api.js";
import { Preview } from "../files.js";
import { ago, duration, number, route } from "../format.js";
import { sleep, useSource } from "../live.js";
import { Log, LogText } from "../log.js";
import { Action, Badge, Bar, Card, Empty, Facts, Notice, Table, loaded } from "../ui.js";
import { isFinished } from "./model.js";
import { runOf } from "./run.js";

/**
 * @typedef {import("./run.js").Workflow} Workflow
 * @typedef {(parameters?: Record<string, string>) => string} Link
 * @typedef {{ key: string, name: string, state: string, node: ?string, pod: ?string, since: ?number, seconds: ?number,
 *   attempts: number, message: ?string, result: ?{ packed?: string, stored?: string } }} Row
 * @typedef {{ counts: Record<string, number>, matching: number, items: Row[], warning: ?string }} Overview
 */

const REFRESH_MS = 1500;
const FIRST_ROWS = 50;
/**
 * The label and the tone of each state, in the order of the bar.
 * @type {Record<string, [string, string]>}
 */
const STATES = {
  UpToDate: ["Up to date", "good"],
  Succeeded: ["Succeeded", "good"],
  Failed: ["Failed", "bad"],
  Running: ["Running", "busy"],
  Pending: ["Pending", "warn"],
  NotRun: ["Not run", "idle"],
};

/** @type {(workflow: Workflow, ...rest: string[]) => string} */
const below = ({ metadata }, ...rest) => pathOf("workflows", metadata.namespace, metadata.name, ...rest);

/**
 * Asks until the workflow has finished. The last answer stays while another selection loads.
 * @param {?Workflow} workflow
 * @param {{ name?: string, filter?: string, limit?: number }} selection
 * @returns {{ data: Overview | undefined, error: { code: number } | undefined }}
 */
export function useFiles(workflow, selection) {
  const phase = workflow?.status?.phase;
  const path = workflow && withQuery(below(workflow, "tasks"), selection);
  const source = useSource(path && `${path} ${phase}`, async (/** @type {Function} */ publish, /** @type {AbortSignal} */ signal) => {
    for (; !signal.aborted; await sleep(REFRESH_MS)) {
      publish(await get(path, { signal, table: false }));
      if (isFinished(phase)) return;
    }
  });
  const last = useRef();
  last.current = source.data ?? last.current;
  return { data: last.current, error: source.error };
}

/** @param {Overview} overview */
const counted = ({ counts }) => Object.keys(STATES).filter((state) => counts[state]);

/** @param {Overview} overview */
export const fileSummary = (overview) =>
  counted(overview)
    .map((state) => `${number(overview.counts[state])} ${STATES[state][0].toLowerCase()}`)
    .join(", ");

/** @param {{ overview: Overview }} properties */
export function FileBar({ overview }) {
  const parts = counted(overview).map((state) => [STATES[state][1], overview.counts[state]]);
  return html`<${Bar} parts=${parts} total=${Object.values(overview.counts).reduce((sum, amount) => sum + amount, 0)} />`;
}

/** @param {Row} file */
const badge = ({ state }) => html`<${Badge} label=${STATES[state][0]} tone=${STATES[state][1]} />`;

/** @param {Row} file */
function runTime({ since, seconds }) {
  if (since) return duration(Date.now() - since * 1000);
  return seconds !== null && (seconds < 10 ? `${seconds.toFixed(2)}s` : duration(seconds * 1000));
}

/**
 * The link to a result that is stored.
 * @param {Workflow} workflow
 * @param {Row} file
 */
const inVolume = (workflow, { name, result }) =>
  route(["volumes", workflow.metadata.namespace, runOf(workflow).volume], { path: result.stored, of: name.split("/").pop() });

/** @param {{ workflow: Workflow, file: Row, name: string }} properties */
function PackedResult({ workflow, file, name }) {
  const path = below(workflow, "artifacts", "tasks", file.key);
  const read = (/** @type {number} */ limit, /** @type {AbortSignal} */ signal) => readBytes(path, limit, signal);
  return html`
    <div class="subheading">
      <h3>Result: ${name}</h3>
      <${Action} run=${() => download(path, name)}>Download result<//>
    </div>
    <${Preview} file=${{ name, size: 0, version: path, read }} />
  `;
}

/** @param {{ workflow: Workflow, file: Row }} properties */
function FileLog({ workflow, file }) {
  const { key, name, pod, state, attempts } = file;
  if (pod) return html`<${Log} namespace=${workflow.metadata.namespace} pod=${pod} task=${name} version=${attempts} />`;
  if (attempts === 0 && state !== "UpToDate") return null;
  return html`<${LogText} path=${() => below(workflow, "tasks", key, "log")} name=${name} version=${attempts} />`;
}

/** @param {{ workflow: Workflow, file: Row }} properties */
function File({ workflow, file }) {
  const { packed, stored } = file.result ?? {};
  const facts = {
    Status: badge(file),
    Node: file.node,
    Started: file.since && ago(file.since * 1000),
    "Run time": runTime(file),
    Attempts: file.attempts > 1 && file.attempts,
    Result: stored && html`<a href=${inVolume(workflow, file)}>Open</a>`,
    Pod: file.pod && html`<a href=${route(["pods", workflow.metadata.namespace, file.pod])}>${file.pod}</a>`,
  };
  return html`
    ${file.message && html`<${Notice} tone=${file.state === "Failed" ? "bad" : "warn"}>${file.message}<//>`}
    <${Facts} facts=${facts} />
    ${packed && html`<${PackedResult} workflow=${workflow} file=${file} name=${packed} />`}
    <${FileLog} workflow=${workflow} file=${file} />
  `;
}

/** @param {{ workflow: Workflow, name: string, link: Link }} properties */
function SelectedFile({ workflow, name, link }) {
  const source = useFiles(workflow, { name });
  const panel = useRef();
  useEffect(() => panel.current?.focus(), []);
  const close = (/** @type {KeyboardEvent} */ event) => event.key === "Escape" && (location.hash = link());
  const details = (/** @type {Overview} */ { items: [file] }) =>
    file ? html`<${File} workflow=${workflow} file=${file} />` : html`<${Empty} title="The run has no such task" />`;
  return html`<div class="selection" tabindex="-1" ref=${panel} onKeyDown=${close}>
    <${Card} title=${name} actions=${html`<a class="button" href=${link()}>Close</a>`}>${loaded(source, details)}<//>
  </div>`;
}

/**
 * The filter is in the address, so that it is still there after Back.
 * @param {{ workflow: Workflow, parameters: Record<string, string>, link: Link }} properties
 */
export function Files({ workflow, parameters: { filter = "", file }, link }) {
  const [limit, setLimit] = useState(FIRST_ROWS);
  const source = useFiles(workflow, { filter, limit });
  /** @type {Link} */
  const filtered = (more) => link({ filter, ...more });
  const open = (/** @type {Row} */ row) =>
    row.result && html`<a href=${row.result.stored ? inVolume(workflow, row) : filtered({ file: row.name })}>Open</a>`;
  /** @type {Record<string, (row: Row) => unknown>} */
  const columns = {
    Task: ({ name }) => html`<a href=${filtered({ file: name })}>${name}</a>`,
    Status: badge,
    Node: (row) => row.node,
    Duration: runTime,
    Result: open,
    Message: (row) => row.message,
  };
  const table = (/** @type {Overview} */ { items, matching, warning }) => html`
    ${warning && html`<${Notice}>${warning}<//>`}
    ${
      items.length
        ? html`<${Table} columns=${columns} rows=${items} rowKey=${(/** @type {Row} */ row) => row.key} first=${Infinity} />`
        : html`<${Empty} title="No task matches">Shorten or clear the filter.<//>`
    }
    ${
      matching > items.length &&
      html`<button class="more" onClick=${() => setLimit(limit * 4)}>Show more (${number(matching - items.length)} left)</button>`
    }
  `;
  const type = (/** @type {{ target: HTMLInputElement }} */ event) => location.replace(link({ filter: event.target.value }));
  return html`
    ${file && html`<${SelectedFile} key=${file} workflow=${workflow} name=${file} link=${filtered} />`}
    <${Card}>
      <div class="subheading">
        <span class="muted">${source.data && `${number(source.data.matching)} listed`}</span>
        <input type="search" aria-label="Filter tasks" placeholder="Name, status or node" defaultValue=${filter} onInput=${type} />
      </div>
      ${loaded(source, table)}
    <//>
  `;
}
