// The claims, and the files of a shared volume.

import { html } from "../vendor/htm-preact.js";
import { download, pathOf, readBytes, request, withQuery } from "../api.js";
import { Preview, isImage } from "../files.js";
import { ago, bytes, count, naturalOrder, quantity, route, routeTo, sortedByName } from "../format.js";
import { keyOf, sleep, useList, usePoll, useSource } from "../live.js";
import { Action, Badge, Card, Empty, Heading, Notice, Table, latestMessage, loaded, namespaceColumn } from "../ui.js";

const REFRESH_MS = 3000;
const THUMBNAILS = 12;

function copyProblem({ unavailable_bytes: lost, single_copy_bytes: single, absent_holders: absent }) {
  const problem = lost ? `${bytes(lost)} cannot be read.` : single > 0 && `${bytes(single)} lacks a second copy.`;
  return problem && (absent.length ? `${problem} Switch on ${absent.join(", ")}.` : problem);
}

/** The limits that are near, from the answer of `/gaggle/v1/storage`. */
export function Limits({ storage }) {
  return (storage?.fullness?.warnings ?? []).map((warning) => html`<${Notice} tone="warn">${warning}<//>`);
}

export function Volumes({ namespace }) {
  const claims = useList("persistentvolumeclaims", namespace);
  const events = useList("events", namespace, { fieldSelector: "involvedObject.kind=PersistentVolumeClaim" }).data;
  // The node surveys every file for this answer.
  const storage = usePoll("/gaggle/v1/storage", 15000).data;
  const health = (claim) => storage?.volumes.find((volume) => volume.claim === keyOf(claim));
  const columns = {
    Name: (claim) => html`<a href=${routeTo("volumes", claim)}>${claim.metadata.name}</a>`,
    Namespace: namespaceColumn(namespace),
    Status: (claim) => html`<${Badge} label=${claim.status.phase} />`,
    Class: (claim) => claim.spec.storageClassName,
    Size: (claim) => bytes(quantity(claim.status.capacity?.storage ?? claim.spec.resources.requests.storage)),
    Used:
      storage && ((claim) => health(claim) && `${bytes(health(claim).bytes)}, ${count(health(claim).files, "item")}`),
    Reason: (claim) =>
      claim.status.phase === "Bound"
        ? health(claim) && copyProblem(health(claim))
        : (latestMessage(events, claim) ?? "It waits for a volume, or for its first pod."),
  };
  return html`
    <${Heading} title="Volumes" />
    <${Limits} storage=${storage} />
    <${Card}>
      ${loaded(claims, (items) =>
        items.length
          ? html`<${Table} columns=${columns} rows=${sortedByName(items)} />`
          : html`<${Empty} title="No volumes">
              Create one with <code>gaggle volume create data</code>. A workflow's artifacts are on its own page.
            <//>`,
      )}
    <//>
  `;
}

/** The API percent-encodes paths, since names need not be UTF-8. */
function readable(name) {
  const decode = (run) =>
    new TextDecoder().decode(Uint8Array.from(run.split("%").slice(1), (hex) => parseInt(hex, 16)));
  return name.replace(/(%[0-9a-f]{2})+/gi, decode);
}

/** A task of `gaggle map` writes its result under the name of its input, with `_` for some bytes. */
function restored(name, input) {
  const [written, real] = [name, input].map((text) => new TextEncoder().encode(text));
  const isOwn = real.every((byte, index) => written[index] === byte || written[index] === "_".charCodeAt(0));
  return isOwn ? input + new TextDecoder().decode(written.slice(real.length)) : name;
}

function Directory({ entries, link, url }) {
  if (entries.length === 0) {
    return html`<${Card}><${Empty} title="This directory is empty">Upload files with <code>gaggle volume put</code>.<//><//>`;
  }
  const rows = entries.toSorted(
    (a, b) => (b.kind === "directory") - (a.kind === "directory") || naturalOrder(a.name, b.name),
  );
  const columns = {
    Name: (entry) =>
      entry.kind === "symlink"
        ? `${entry.name} → ${readable(entry.target)}`
        : html`<a href=${link(entry.path)}>${entry.name}${entry.kind === "directory" && "/"}</a>`,
    Size: (entry) => entry.kind === "file" && bytes(entry.size),
    Modified: (entry) => ago(entry.mtime_ns / 1e6),
    "": (entry) =>
      entry.kind === "file" && html`<${Action} run=${() => download(url(entry.path), entry.name)}>Download<//>`,
  };
  const images = rows.filter((entry) => entry.kind === "file" && isImage(entry)).slice(0, THUMBNAILS);
  const thumbnail = (file) =>
    html`<a key=${file.path} href=${link(file.path)}><${Preview} file=${file} />${file.name}</a>`;
  return html`
    <${Card}><${Table} columns=${columns} rows=${rows} rowKey=${(entry) => entry.path} /><//>
    ${images.length > 0 && html`<${Card} title="Images"><div class="gallery">${images.map(thumbnail)}</div><//>`}
  `;
}

/** `of` is the input whose result is at this path. */
export function Volume({ namespace, name, parameters: { path = "", of = "" } }) {
  const url = (path, depth) => withQuery(pathOf("persistentvolumeclaims", namespace, name, "files"), { path, depth });
  const link = (path) => route(["volumes", namespace, name], { path, of: /^tasks\/\w+\/output/.test(path) && of });
  const entryOf = (line) => {
    const entry = JSON.parse(line);
    const whole = [path, entry.path].filter(Boolean).join("/");
    return {
      ...entry,
      kind: entry.kind.toLowerCase(),
      path: whole,
      name: restored(readable(whole.split("/").pop()), of),
      version: `${whole} ${entry.mtime_ns} ${entry.size}`,
      read: (limit, signal) => readBytes(url(whole), limit, signal),
    };
  };
  // The first line describes the path itself.
  const listing = useSource(url(path, 1), async (publish, signal) => {
    while (!signal.aborted) {
      const lines = (await (await request(url(path, 1), { signal })).text()).trim().split("\n");
      publish(lines.map(entryOf));
      await sleep(REFRESH_MS + lines.length);
    }
  });
  const parts = path.split("/").filter(Boolean);
  const trail = [name, ...parts.map(readable)].map((label, depth) => [label, link(parts.slice(0, depth).join("/"))]);
  const [title] = trail.pop();
  const [own, ...entries] = listing.data ?? [];
  const content = () => {
    if (own?.kind === "directory") return html`<${Directory} key=${path} entries=${entries} link=${link} url=${url} />`;
    if (listing.error?.code === 403) {
      return html`<${Card}><${Empty} title="Your role does not allow this">
        Reading a volume's files takes the role <code>edit</code> in its namespace. Ask the administrator.
      <//><//>`;
    }
    return html`<${Card}>${loaded(listing, () => html`<${Preview} file=${own} />`)}<//>`;
  };
  return html`
    <${Heading} trail=${[["Volumes", "#/volumes"], ...trail]} title=${title}>
      ${own?.kind === "file" && html`<${Action} primary run=${() => download(url(path), own.name)}>Download (${bytes(own.size)})<//>`}
    <//>
    ${content()}
  `;
}
