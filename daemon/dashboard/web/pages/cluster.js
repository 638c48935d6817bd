// The nodes with their load, pods and owners; quorum; recent events.
//
// A role may allow only some of the sources: `view` reads the status but no Node, and a role in one namespace
// only the nodes' readiness.

import { html } from "../vendor/htm-preact.js";
import { request } from "../api.js";
import { bytes, count, naturalOrder, number, quantity, routeTo, sortedByName } from "../format.js";
import { keyOf, sleep, useList, useNow, usePoll, useSource } from "../live.js";
import { PodTable, condition, podState } from "../pods.js";
import { Badge, Bar, Card, Events, Failure, Heading, Notice } from "../ui.js";
import { Limits } from "./volumes.js";
import { RecentRuns } from "./workflows.js";

const PODS_PER_NODE = 8;
const ROLES = { leader: "Leader", voter: "Voter", follower: "Non-voting", guest: "Guest" };
const SHARING = {
  Always: "Always shared",
  OwnerAway: "Shared: the owner is away",
  InHours: "Shared: within its hours",
  OwnerPresent: "Not shared: the owner is present",
  OutsideHours: "Not shared: outside its hours",
  Paused: "Not shared: paused",
};

const Stat = ({ label, value, tone = "", children }) =>
  html`<div class="card stat ${tone}"><span>${label}</span><strong>${value}</strong><small>${children}</small></div>`;

function Quorum({ status }) {
  const needed = Math.floor(status.roster / 2) + 1;
  if (!status.quorum) {
    return html`<${Stat} label="Quorum" value="Lost" tone="bad">${status.there} of ${status.roster} here, ${needed} needed<//>`;
  }
  const spare = Math.max(0, status.there - needed);
  return html`<${Stat} label="Quorum" value=${spare ? "Healthy" : "At its limit"} tone=${spare ? "good" : "warn"}>
    ${spare ? `${count(spare, "more node")} may fail` : "No more nodes may fail"}
  <//>`;
}

function memberOf(status, name) {
  const member = status.nodes.find((entry) => entry.name === name);
  if (!member) return undefined;
  const isGuest = member.role === "follower" && status.guests?.includes(name);
  return {
    ...member,
    role: isGuest ? "guest" : member.role,
    relayed: status.relayed?.[name],
    isEssentialRelay: status.essential_relays?.includes(name),
  };
}

function nodeState({ member, node, isReady: isSaidReady }) {
  if (node?.metadata.annotations?.["gaggle.dev/asleep"] !== undefined)
    return { label: "Asleep", tone: "idle", isDown: true };
  if (member?.role === "off") return { label: "Switched off", tone: "idle", isDown: true };
  if (member?.role === "gone") return { label: "Unreachable", tone: "bad", isDown: true };
  if (!member && !node && isSaidReady === undefined) return {};
  if (!member && !node && !isSaidReady) return { label: "Not ready", tone: "bad", isDown: true };
  const isReady = member ? member.ready : (isSaidReady ?? condition(node, "Ready"));
  return isReady ? { label: "Ready", tone: "good" } : { label: "Not ready", tone: "warn" };
}

function Owner({ member, node }) {
  const sharing = node?.status?.conditions?.find((entry) => entry.type === "Sharing");
  const notes = [
    sharing && [SHARING[sharing.reason] ?? sharing.reason, sharing.status === "True" ? "idle" : "warn"],
    !sharing && member?.owner_active === true && ["Owner present", "warn"],
    !sharing && member?.owner_active === false && ["Owner away", "idle"],
    member?.relayed > 0 && [`Relayed to ${count(member.relayed, "node")}`, "idle"],
    member?.isEssentialRelay && ["Others depend on its relay", "warn"],
    member?.on_battery && ["On battery", "warn"],
    node?.spec?.unschedulable && ["Cordoned", "warn"],
    condition(node, "MemoryPressure") && ["Low on memory", "bad"],
    condition(node, "DiskPressure") && ["Low on disk", "bad"],
  ].filter(Boolean);
  return html`
    ${notes.length > 0 && html`<div class="chips">${notes.map(([label, tone]) => html`<${Badge} label=${label} tone=${tone} />`)}</div>`}
    ${sharing?.status === "False" && html`<p class="muted">${sharing.message}</p>`}
  `;
}

function Load({ label, used, capacity, format }) {
  if (!used) return null;
  const [part, total] = [quantity(used), capacity && quantity(capacity)];
  return html`<div class="load">
    <span>${label}</span><span>${format(part)}${total ? ` of ${format(total)}` : " used"}</span>
    ${total > 0 && html`<${Bar} parts=${[[part > 0.9 * total ? "warn" : "busy", part]]} total=${total} />`}
  </div>`;
}

export function NodeCard({ name, member, node, isReady, usage, pods }) {
  const state = nodeState({ member, node, isReady });
  const capacity = node?.status?.capacity;
  const chip = (pod) => {
    const { label, tone } = state.isDown ? { label: "Unknown", tone: "idle" } : podState(pod);
    return html`<a key=${keyOf(pod)} class="pod ${tone}" href=${routeTo("pods", pod)}>
      <span>${pod.metadata.name}</span><small>${label}</small>
    </a>`;
  };
  const upDetails = html`
    <${Load} label="CPU cores" used=${usage?.cpu} capacity=${capacity?.cpu} format=${(cores) => +cores.toFixed(2)} />
    <${Load} label="Memory" used=${usage?.memory} capacity=${capacity?.memory} format=${bytes} />
    <${Owner} member=${member} node=${node} />
    ${member?.problem && html`<${Notice}>${member.problem}<//>`}
  `;
  const lost = state.tone === "bad" && html`<p>Check its power and network. Its pods are replaced on other nodes.</p>`;
  return html`
    <section class="card node ${state.isDown ? `down ${state.tone}` : ""}" aria-label="Node ${name}">
      <header>
        <div>
          <h2>${name}</h2>
          <small>${[ROLES[member?.role], member?.addresses[0]?.replace(/:\d+$/, "")].filter(Boolean).join(" · ")}</small>
        </div>
        ${state.label && html`<${Badge} ...${state} />`}
      </header>
      ${state.isDown ? lost : upDetails}
      <h3>${pods.length ? count(pods.length, "pod") : "No pods"}</h3>
      <div class="pods">${pods.slice(0, PODS_PER_NODE).map(chip)}</div>
      ${pods.length > PODS_PER_NODE && html`<a href="#/workloads">and ${number(pods.length - PODS_PER_NODE)} more</a>`}
    </section>
  `;
}

function Problems({ status }) {
  const waiting = status.quorum
    ? status.waiting
    : `No quorum: ${status.waiting || "there is no leader"}. Pods keep running, but nothing new starts. Switch the missing nodes on.`;
  const problems = [waiting, ...(status.problems ?? [])].filter(Boolean);
  return problems.map((problem) => html`<${Notice} tone=${status.quorum ? "warn" : "bad"}>${problem}<//>`);
}

/** What a role without the status can learn: quorum, and which nodes are ready. A null namespace asks nothing. */
function useReadiness(namespace) {
  return useSource(namespace, async (publish, signal) => {
    for (; !signal.aborted; await sleep(1000)) {
      const nodes = await (await request(`/gaggle/v1/namespaces/${encodeURIComponent(namespace)}/capacity`, { signal })).json();
      const refusal = await request("/readyz", { signal }).then(() => null, (error) => error);
      publish({ nodes, quorum: refusal?.code !== 500, waiting: "the states below may be outdated" });
    }
  }).data;
}

export function Cluster({ namespace }) {
  useNow();
  const { data: status, error } = usePoll("/gaggle/v1/status", 1000);
  const readiness = useReadiness(error?.code === 403 && namespace ? namespace : null);
  const usages = usePoll("/apis/metrics.k8s.io/v1beta1/nodes", 5000).data?.items ?? [];
  const storage = usePoll("/gaggle/v1/storage", 60000).data;
  const nodes = useList("nodes").data ?? [];
  const pods = useList("pods", namespace, { fieldSelector: "status.phase!=Succeeded,status.phase!=Failed" });
  const events = useList("events", namespace);

  const byNode = Map.groupBy(sortedByName(pods.data ?? []), (pod) => pod.spec.nodeName ?? "");
  const unscheduled = byNode.get("") ?? [];
  const names = new Set([
    ...(status?.nodes.map((member) => member.name) ?? []),
    ...nodes.map((node) => node.metadata.name),
    ...(readiness?.nodes.map((node) => node.name) ?? []),
    ...byNode.keys(),
  ]);
  const cards = [...names]
    .filter(Boolean)
    .sort(naturalOrder)
    .map((name) => ({
      name,
      member: status && memberOf(status, name),
      node: nodes.find((node) => node.metadata.name === name),
      isReady: readiness?.nodes.find((node) => node.name === name)?.ready,
      usage: usages.find((usage) => usage.metadata.name === name)?.usage,
      pods: byNode.get(name) ?? [],
    }));
  const ready = cards.filter((card) => nodeState(card).tone === "good").length;
  const running = cards.filter((card) => !nodeState(card).isDown).flatMap((card) => card.pods);
  const inPhase = (list, phase) => number(list.filter((pod) => pod.status.phase === phase).length);
  const scope = namespace ? `in ${namespace}` : "in all namespaces";

  return html`
    <${Heading} title="Cluster" />
    ${status && html`<${Problems} status=${status} />`}
    ${readiness?.quorum === false && html`<${Problems} status=${readiness} />`}
    <${Limits} storage=${storage} />
    ${
      error?.code === 403 &&
      !readiness &&
      html`<${Notice} tone="idle">
      Your role does not show quorum or the state of nodes; that takes <code>edit</code> in this namespace, or
      <code>view</code> for the whole cluster. Only the nodes that run your pods are listed.
    <//>`
    }
    <div class="stats">
      ${status && html`<${Stat} label="Nodes ready" value="${ready} of ${cards.length}">Leader: ${status.leader ?? "none"}<//>`}
      ${readiness && html`<${Stat} label="Nodes ready" value="${ready} of ${cards.length}" />`}
      ${status && html`<${Quorum} status=${status} />`}
      ${pods.data && html`<${Stat} label="Pods running" value=${inPhase(running, "Running")}>${scope}<//>`}
      ${pods.data && html`<${Stat} label="Pods pending" value=${inPhase(pods.data, "Pending")}>${number(unscheduled.length)} without a node<//>`}
    </div>
    <${RecentRuns} namespace=${namespace} />
    <div class="nodes">${cards.map((card) => html`<${NodeCard} key=${card.name} ...${card} />`)}</div>
    ${pods.error && html`<${Card} title="Pods"><${Failure} error=${pods.error} /><//>`}
    ${
      unscheduled.length > 0 &&
      html`<${Card} title="Waiting for a node"><${PodTable} pods=${unscheduled} namespace=${namespace} first=${5} /><//>`
    }
    <${Events} source=${events} />
  `;
}
