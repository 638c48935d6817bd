// The graph of a workflow, laid out by dagre. Boxes are links, in the order of execution.

import dagre from "../vendor/dagre.js";
import { html, useLayoutEffect, useMemo, useRef } from "../vendor/htm-preact.js";
import { number, runTime } from "../format.js";
import { Card, Empty, toneOf } from "../ui.js";
import { MAX_BOXES, overallPhase, tally } from "./model.js";
import { TaskBar } from "./tasks.js";

const WIDTH = 200;
const HEIGHT = 68;
const MAX_LABEL = 20;

/** The files of a dataset differ at the ends of their names. */
const shorten = (label) => (label.length > MAX_LABEL ? `${label.slice(0, 6)}…${label.slice(7 - MAX_LABEL)}` : label);

function layOut(ids, edges, isVertical) {
  const graph = new dagre.graphlib.Graph();
  graph.setGraph({
    rankdir: isVertical ? "TB" : "LR",
    nodesep: 14,
    ranksep: isVertical ? 36 : 56,
    marginx: 6,
    marginy: 6,
  });
  // dagre keeps its nodes in plain objects, so it gets numbers instead of users' names.
  const numbers = new Map(ids.map((id, index) => [id, String(index)]));
  for (const name of numbers.values()) graph.setNode(name, { width: WIDTH, height: HEIGHT });
  for (const [from, to] of edges) graph.setEdge(numbers.get(from), numbers.get(to), {});
  dagre.layout(graph);
  const side = ({ x, y }, sign) => (isVertical ? { x, y: y + (sign * HEIGHT) / 2 } : { x: x + (sign * WIDTH) / 2, y });
  const curve = (a, b) => {
    const [x, y] = [(a.x + b.x) / 2, (a.y + b.y) / 2];
    return isVertical ? `C${a.x},${y} ${b.x},${y} ${b.x},${b.y}` : `C${x},${a.y} ${x},${b.y} ${b.x},${b.y}`;
  };
  const paths = graph.edges().map((edge) => {
    // A long edge has a point beside each box that it passes, and one in each gap.
    const passed = graph
      .edge(edge)
      .points.slice(1, -1)
      .filter((_, index) => index % 2);
    const points = [
      side(graph.node(edge.v), 1),
      ...passed.flatMap((point) => [side(point, -1), side(point, 1)]),
      side(graph.node(edge.w), -1),
    ];
    return `M${points[0].x},${points[0].y}${points
      .slice(1)
      .map((point, index) => curve(points[index], point))
      .join("")}`;
  });
  const places = ids.map((id) => ({ id, ...graph.node(numbers.get(id)) }));
  places.sort((a, b) => (isVertical ? a.y - b.y || a.x - b.x : a.x - b.x || a.y - b.y));
  return { width: graph.graph().width, height: graph.graph().height, paths, places };
}

/** A loop's total is unknown while it runs, because `parallelism` holds its later items back. */
function progress(tasks) {
  const { Succeeded = 0, Skipped = 0, Running = 0, Pending = 0, Failed } = Object.fromEntries(tally(tasks));
  const [done, active] = [number(Succeeded + Skipped), Running + Pending];
  if (Failed) return `${done} done, ${number(Failed)} failed`;
  return active ? `${done} done, ${number(active)} active` : `${done} of ${number(tasks.length)} done`;
}

function Box({ box, x, y, selected, link }) {
  const current = box.tasks.filter((task) => !task.isSuperseded);
  const only = current.length === 1 && current[0];
  const detail = only
    ? [only.phase, only.podName && runTime(only), only.hostNodeName].filter(Boolean).join(" · ")
    : progress(current);
  const isSelected = selected === box.id || box.tasks.some((task) => task.id === selected);
  return html`<a
    class="box ${toneOf(overallPhase(current))} ${only ? "" : "stack"}"
    style=${{ left: x - WIDTH / 2, top: y - HEIGHT / 2, width: WIDTH, height: HEIGHT }}
    href=${link({ task: box.tasks.length === 1 ? box.tasks[0].id : box.id })}
    title=${box.label}
    aria-current=${isSelected ? "true" : null}
  >
    <strong>${shorten(box.label)}</strong><small>${detail}</small>${!only && html`<${TaskBar} tasks=${current} />`}
  </a>`;
}

export function Graph({ graph: { boxes, edges }, isVertical, selected, link }) {
  const ids = [...boxes.keys()];
  const layout = useMemo(
    () => ids.length <= MAX_BOXES && layOut(ids, edges, isVertical),
    [JSON.stringify([ids, edges]), isVertical],
  );
  const frame = useRef();
  useLayoutEffect(() => {
    const { current } = frame;
    if (current) current.scrollLeft = isVertical ? (current.scrollWidth - current.clientWidth) / 2 : 0;
  }, [isVertical]);
  if (!layout) {
    return html`<${Card}><${Empty} title="Too many templates to draw">
      The graph holds ${MAX_BOXES} boxes. <a href=${link({ tab: "tasks" })}>List the tasks</a> instead.
    <//><//>`;
  }
  const { width, height, paths, places } = layout;
  return html`<section class="card graph" aria-label="Graph" ref=${frame}>
    <div style=${{ width, height }}>
      <svg width=${width} height=${height} aria-hidden="true">
        <marker id="arrow" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="5" markerHeight="5" orient="auto">
          <path d="M0,0L8,4L0,8z" />
        </marker>
        ${paths.map((d) => html`<path class="edge" d=${d} marker-end="url(#arrow)" />`)}
      </svg>
      ${places.map(({ id, x, y }) => html`<${Box} key=${id} box=${boxes.get(id)} x=${x} y=${y} selected=${selected} link=${link} />`)}
    </div>
  </section>`;
}
