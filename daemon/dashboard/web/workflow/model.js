// From Argo's `status.nodes` to tasks and to a graph that is small enough to draw. No DOM and no requests.

import { naturalOrder, number } from "../format.js";

/** More siblings than this become one box. */
const MAX_SIBLINGS = 6;
export const MAX_BOXES = 150;

const STRUCTURE = new Set(["Steps", "StepGroup", "DAG", "TaskGroup", "Retry"]);
// Node names end in `(INDEX:VALUE)` for a loop's item, and then in `(NUMBER)` for an attempt.
const ITEM = /\(\d+:[^()]*\)$/;
const ATTEMPT = /\((\d+)\)$/;

export const isTask = (node) => !STRUCTURE.has(node.type);
export const isFailure = (phase) => phase === "Failed" || phase === "Error";
export const isFinished = (phase) => Boolean(phase) && phase !== "Pending" && phase !== "Running";
export const templateOf = (node) => node.templateName ?? node.templateRef?.template;

const unitName = (name) => name.replace(ATTEMPT, "");
const loopName = (name) => ITEM.test(unitName(name)) && unitName(name).replace(ITEM, "");

const loopLabel = (name) => loopName(name).split(".").pop();
const unitLabel = ({ name, displayName }) => (ATTEMPT.test(name) ? unitName(displayName) : displayName);

/** The nodes by name. `isSuperseded` marks an attempt that was followed by another. */
export function nodesOf(workflow) {
  const nodes = Object.values(workflow.status?.nodes ?? {}).sort((a, b) => naturalOrder(a.name, b.name));
  const names = new Set(nodes.map((node) => node.name));
  const next = (name) => name.replace(ATTEMPT, (_, attempt) => `(${Number(attempt) + 1})`);
  return nodes.map((node) =>
    ATTEMPT.test(node.name) && names.has(next(node.name)) ? { ...node, isSuperseded: true } : node,
  );
}

/** Adds what pods know already, because a large Workflow is published only every few seconds. */
export function withPods(nodes, pods) {
  if (pods.length === 0) return nodes;
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const loops = Map.groupBy(nodes.filter(isTask), (node) => loopName(node.name));
  for (const { metadata, spec, status } of pods) {
    const name = metadata.annotations?.["workflows.argoproj.io/node-name"] ?? "";
    const loop = loopName(name);
    let node = byName.get(name);
    // A new item of a collapsed loop needs no edges of its own.
    if (!node && loop && loops.get(loop)?.length > MAX_SIBLINGS && !metadata.deletionTimestamp) {
      const { boundaryID, templateName, templateRef } = loops.get(loop)[0];
      const id = metadata.annotations["workflows.argoproj.io/node-id"];
      const shown =
        metadata.annotations["workflows.argoproj.io/display-name"] ?? loopLabel(name) + name.slice(loop.length);
      node = {
        id,
        name,
        displayName: shown,
        type: "Pod",
        boundaryID,
        templateName,
        templateRef,
        startedAt: metadata.creationTimestamp,
      };
    }
    // A pod that was lost with its node is made again.
    if (status.conditions?.some(({ type }) => type === "DisruptionTarget")) continue;
    // An older pod is from before a retry.
    if (!node || isFinished(node.phase) || metadata.creationTimestamp < node.startedAt) continue;
    const finishedAt = isFinished(status.phase)
      ? status.containerStatuses?.[0].state.terminated?.finishedAt
      : undefined;
    const message = status.phase === node.phase ? node.message : undefined;
    byName.set(name, {
      ...node,
      phase: status.phase,
      podName: metadata.name,
      hostNodeName: spec.nodeName,
      finishedAt,
      message,
    });
  }
  return [...byName.values()];
}

/** The number of tasks in each phase, as `[phase, count]`. */
export function tally(tasks) {
  const counts = { Succeeded: 0, Failed: 0, Running: 0, Pending: 0, Skipped: 0 };
  for (const { phase, isSuperseded } of tasks) {
    if (!isSuperseded) counts[isFailure(phase) ? "Failed" : phase === "Omitted" ? "Skipped" : (phase ?? "Pending")]++;
  }
  return Object.entries(counts).filter(([, amount]) => amount);
}

export const summary = (tasks) =>
  tally(tasks)
    .map(([phase, amount]) => `${number(amount)} ${phase.toLowerCase()}`)
    .join(", ");

export function overallPhase(tasks) {
  const phases = tally(tasks).map(([phase]) => phase);
  return ["Failed", "Running", "Pending", "Succeeded", "Skipped"].find((phase) => phases.includes(phase)) ?? "Pending";
}

/** A function from a node to the box of its outermost large fan-out, if any. */
function fanOuts(nodes, byId, maxSiblings) {
  const parents = new Map(nodes.flatMap((node) => (node.children ?? []).map((child) => [child, node.id])));
  const families = new Map();
  const familyOf = new Map();
  for (const node of nodes) {
    const loop = loopName(node.name);
    const isSibling = !loop && (isTask(node) || node.type === "Retry") && templateOf(node) && !ATTEMPT.test(node.name);
    if (!loop && !isSibling) continue;
    const id = loop ? `loop ${loop}` : `siblings ${templateOf(node)} ${parents.get(node.id)}`;
    if (!families.has(id))
      families.set(id, { id, label: loop ? loopLabel(node.name) : templateOf(node), members: new Set() });
    families.get(id).members.add(unitName(node.name));
    familyOf.set(unitName(node.name), families.get(id));
  }
  const outermost = (node) => {
    const family = node && familyOf.get(unitName(node.name));
    return node && (outermost(byId.get(node.boundaryID)) || (family?.members.size > maxSiblings && family));
  };
  return outermost;
}

/** Edges between boxes. They pass through the nodes that have no box. */
function connect(nodes, byId, boxOf) {
  const boxes = new Map();
  const placed = new Map();
  for (const node of nodes) {
    const { id, label } = boxOf(node) || {};
    if (!id) continue;
    if (!boxes.has(id)) boxes.set(id, { id, label, tasks: [] });
    if (isTask(node)) boxes.get(id).tasks.push(node);
    placed.set(node.id, id);
  }
  const reached = new Map();
  const reach = (id) => {
    if (placed.has(id)) return [placed.get(id)];
    if (!reached.has(id)) reached.set(id, [...new Set(byId.get(id)?.children?.flatMap(reach))]);
    return reached.get(id);
  };
  const edges = new Map();
  for (const [id, from] of boxes.size <= MAX_BOXES ? placed : []) {
    for (const to of byId.get(id).children?.flatMap(reach) ?? [])
      if (to !== from) edges.set(`${from}\n${to}`, [from, to]);
  }
  return { boxes, edges: [...edges.values()] };
}

/** A box is a task with its attempts, or a fan-out. If that gives too many, it is all tasks of a template. */
export function graphOf(nodes, isNarrow) {
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const fanOut = fanOuts(nodes, byId, isNarrow ? 1 : MAX_SIBLINGS);
  const single = (node) => isTask(node) && { id: `task ${unitName(node.name)}`, label: unitLabel(node) };
  const detailed = connect(nodes, byId, (node) => fanOut(node) || single(node));
  if (detailed.boxes.size <= MAX_BOXES) return detailed;
  return connect(
    nodes,
    byId,
    (node) => isTask(node) && { id: `template ${templateOf(node)}`, label: templateOf(node) ?? "inline" },
  );
}
