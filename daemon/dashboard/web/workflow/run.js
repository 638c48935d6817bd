// What a Workflow says about the run that its user started, especially one of `gaggle map`. No DOM and no requests.

import { count, route } from "../format.js";

/**
 * @typedef {{ name: string, namespace: string, labels?: Record<string, string>, annotations?: Record<string, string> }} Metadata
 * @typedef {{ annotations?: Record<string, string>, volumes?: { name: string }[] }} Template
 * @typedef {{ type: string, phase?: string, message?: string, hostNodeName?: string }} Step
 * @typedef {{ phase?: string, message?: string, progress?: string, nodes?: Record<string, Step> }} Status
 * @typedef {{ metadata: Metadata, spec?: { templates?: Template[], suspend?: boolean }, status?: Status }} Workflow
 * @typedef {{ phase?: string, displayName: string, inputs?: { parameters?: { name: string, value: string }[] } }} Task
 */

/** Argo's message for a failed step names a node of the tree, not the tasks below it. */
const CHILD_FAILED = /^child '.*' failed$/;
/** As `LOST` in the workflow engine. */
const LOST = "it was lost, and its tasks started again";
const MAX_NAMED = 3;

/** @param {Workflow} workflow */
const stepsOf = ({ status }) => Object.values(status?.nodes ?? {});

/**
 * Whether it waits until somebody resumes it, or until a suspend step's time is over.
 * @param {Workflow} workflow
 */
export const isSuspended = (workflow) =>
  workflow.status?.phase === "Running" &&
  (workflow.spec?.suspend || stepsOf(workflow).some(({ type, phase }) => type === "Suspend" && phase === "Running"));

/**
 * The nodes on which workers were lost.
 * @param {Workflow} workflow
 */
export function lostNodes(workflow) {
  const lost = stepsOf(workflow).filter(({ message }) => message === LOST);
  return [...new Set(lost.map(({ hostNodeName }) => hostNodeName))].sort();
}

/**
 * `volume` is set only for a run of `gaggle map`. With `hasQueue` its pods are workers. With `needsCommand` they use a Secret or
 * files that the command takes away at the end.
 * @param {Workflow} workflow
 */
export function runOf({ metadata: { labels = {}, annotations = {} }, spec: { templates = [] } = {} }) {
  const volume = labels["gaggle.dev/map"];
  const volumes = volume ? templates.flatMap((template) => template.volumes ?? []) : [];
  return {
    volume,
    hasQueue: templates.some((template) => template.annotations?.["gaggle.dev/queue"]),
    needsCommand: volumes.some(({ name }) => name === "secrets" || name === "in-place"),
    title: annotations["workflows.argoproj.io/title"],
    command: annotations["gaggle.dev/command"],
    user: annotations["gaggle.dev/user"] ?? (volume && "admin"),
  };
}

/**
 * A link to what a task of `gaggle map` wrote, once it has succeeded.
 * @param {Workflow} workflow
 * @param {Task} task
 */
export function resultLink(workflow, task) {
  const { volume } = runOf(workflow);
  const parameter = (/** @type {string} */ name) => task.inputs?.parameters?.find((entry) => entry.name === name)?.value;
  if (!volume || task.phase !== "Succeeded" || !parameter("key")) return null;
  // The link ends above a directory whose name is escaped.
  const directories = /^([\w+-][\w.+-]*\/)*/.exec(parameter("name") ?? "")[0];
  const path = `tasks/${parameter("key")}/output/${directories}`.replace(/\/$/, "");
  return route(["volumes", workflow.metadata.namespace, volume], { path });
}

/**
 * The workflow's message. `failed` are its failed tasks, where they are loaded.
 * @param {Workflow} workflow
 * @param {Task[]} [failed]
 */
export function messageOf(workflow, failed = []) {
  const { message = "", progress = "0/0" } = workflow.status ?? {};
  if (!CHILD_FAILED.test(message) || !runOf(workflow).volume) return message;
  if (failed.length === 0) {
    const [done, total] = progress.split("/").map(Number);
    return `${count(total - done, "attempt")} failed`;
  }
  const names = failed.slice(0, MAX_NAMED).map((task) => task.displayName);
  return `${count(failed.length, "task")} failed: ${names.join(", ")}${failed.length > MAX_NAMED ? ", …" : ""}`;
}
