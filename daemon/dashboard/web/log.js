// The end of a container's log, followed while it runs.

import { html, useLayoutEffect, useRef } from "./vendor/htm-preact.js";
import { download, pathOf, request, withQuery } from "./api.js";
import { sleep, useSource } from "./live.js";
import { Action, Empty } from "./ui.js";

const TAIL_LINES = 2000;
const MAX_CHARACTERS = 300_000;
const TERMINAL_CODES = /\x1b\[[0-9;?]*[A-Za-z]/g;

/** What is left of a line that a progress bar has redrawn. */
const lastState = (line) => line.split("\r").findLast(Boolean) ?? "";

/** With `task`, only the lines of that task of a worker. The log is read again when `version` changes. */
export function Log({ namespace, pod, container, task, version }) {
  const path = (options) => withQuery(pathOf("pods", namespace, pod, "log"), { container, ...options });
  const gone = "The pod was deleted, and its log with it.";
  return html`<${LogText} path=${path} name=${pod} prefix=${task && `${task}: `} gone=${gone} version=${version} />`;
}

/** Shows the lines that begin with `prefix`, without it. `path` takes the parameters of the request. */
export function LogText({ path, name, prefix = "", gone, version }) {
  const own = (lines) => lines.filter((line) => line.startsWith(prefix)).map((line) => line.slice(prefix.length));
  const { data: text, error } = useSource(`${path()} ${prefix} ${version}`, async (publish, signal) => {
    const { body } = await request(path({ follow: true, tailLines: TAIL_LINES }), { signal });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    let tail = "";
    publish(tail);
    for (let part; reader && !(part = await reader.read()).done; await sleep(30)) {
      tail = (tail + part.value).slice(-MAX_CHARACTERS);
      publish(own(tail.replace(TERMINAL_CODES, "").split("\n")).map(lastState).join("\n"));
    }
  });
  const box = useRef();
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (box.current && isAtEnd.current) box.current.scrollTop = box.current.scrollHeight;
  }, [text]);
  const scrolled = ({ target }) =>
    (isAtEnd.current = target.scrollHeight - target.scrollTop - target.clientHeight < 20);
  if (error) {
    const why = (error.code === 404 && gone) || error.message;
    return html`<${Empty} title="No log">${why}<//>`;
  }
  const isCut = text?.length >= MAX_CHARACTERS || text?.split("\n").length > TAIL_LINES;
  return html`
    <div class="subheading">
      <h3>${isCut ? "End of the log" : "Log"}</h3>
      <${Action} run=${() => download(path(), `${name}.log`)}>Download log<//>
    </div>
    <pre class="text log" tabindex="0" aria-label="Log" ref=${box} onScroll=${scrolled}>
      ${text || html`<span class="muted">${text === undefined ? "Loading…" : "No output."}</span>`}
    </pre>
  `;
}
