// The frame around the pages: sign-in, navigation, namespace, theme and connection state.

import { html, render, useEffect, useErrorBoundary, useRef, useState } from "./vendor/htm-preact.js";
import { get, pathOf, session, signIn, signOut, usesLink, write } from "./api.js";
import { sortedByName } from "./format.js";
import { Live, sleep, useEvent, useList, useLoad } from "./live.js";
import { Empty, Notice } from "./ui.js";
import { Cluster } from "./pages/cluster.js";
import { Pod } from "./pages/pod.js";
import { Services } from "./pages/services.js";
import { SignIn } from "./pages/sign-in.js";
import { Submit } from "./pages/submit.js";
import { Volume, Volumes } from "./pages/volumes.js";
import { Workflow } from "./pages/workflow.js";
import { Workflows } from "./pages/workflows.js";
import { Workloads } from "./pages/workloads.js";

const HEARTBEAT_MS = 2000;
const HEARTBEAT_TIMEOUT_MS = 5000;

// `#/PAGE` shows `list`, and `#/PAGE/NAMESPACE/NAME` shows `item`.
const PAGES = [
  { page: "", label: "Cluster", list: Cluster },
  { page: "workflows", label: "Workflows", list: Workflows, item: Workflow },
  { page: "workloads", label: "Workloads", list: Workloads },
  { page: "services", label: "Services", list: Services },
  { page: "volumes", label: "Volumes", list: Volumes, item: Volume },
  { page: "submit", under: "Workflows", list: Submit },
  { page: "pods", under: "Workloads", item: Pod },
];

/** The error of the latest heartbeat, if it failed. */
function useOutage(isVisible) {
  const [outage, setOutage] = useState(null);
  useEffect(() => {
    let beats = isVisible;
    (async () => {
      for (; beats; await sleep(HEARTBEAT_MS)) {
        const beat = () => get("/api", { signal: AbortSignal.timeout(HEARTBEAT_TIMEOUT_MS) });
        // Twice, because Chromium drops its requests whenever a new container adds a network interface.
        setOutage(
          await beat()
            .catch(beat)
            .then(
              () => null,
              (error) => error,
            ),
        );
      }
    })();
    return () => (beats = false);
  }, [isVisible]);
  return outage;
}

function Disconnected({ outage }) {
  const remedy = !usesLink
    ? "Check that the node and kubectl port-forward still run, or open another node's address."
    : outage.code === 0
      ? "If gaggle dashboard has ended, run it again and open the new link."
      : "Start that node, or run gaggle dashboard on another one.";
  return html`<${Notice} tone="bad">
    <strong>Disconnected.</strong> This page shows old data and keeps trying. ${remedy} <small>${outage.message}</small>
  <//>`;
}

function NamespacePicker({ namespaces, namespace, choose }) {
  const changed = (event) => choose(event.target.value.trim());
  if (!namespaces.data)
    return html`<input aria-label="Namespace" title="Namespace" value=${namespace} onChange=${changed} />`;
  const names = new Set([...sortedByName(namespaces.data).map((item) => item.metadata.name), namespace]);
  return html`<select aria-label="Namespace" onChange=${changed}>
    <option value="" selected=${!namespace}>All namespaces</option>
    ${[...names].filter(Boolean).map((name) => html`<option key=${name} selected=${name === namespace}>${name}</option>`)}
  </select>`;
}

function toggleTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", dataset.theme);
}

/** Keeps an object that a page cannot render from taking the navigation with it. */
function Guarded({ children }) {
  const [error] = useErrorBoundary((error) => console.error(error));
  return error
    ? html`<${Empty} title="This page failed">${String(error)}. Reload it, or use gaggle get.<//>`
    : children;
}

function Frame({ outage, leave }) {
  const hash = useEvent(window, "hashchange", () => location.hash);
  const [path, query] = hash.replace(/^#\/?/, "").split("?");
  const [page, itemNamespace, name] = path.split("/");
  const current = PAGES.find((entry) => entry.page === page);
  const Page = name ? current?.item : current?.list;

  const review = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  const user = useLoad("user", () => write("POST", pathOf("selfsubjectreviews"), review)).data?.status.userInfo
    .username;
  const namespaces = useList("namespaces");
  const [chosen, setChosen] = useState(() => sessionStorage.getItem("namespace"));
  const namespace = chosen ?? (namespaces.error?.code === 403 ? session().namespace : namespaces.data && "");
  const choose = (name) => {
    sessionStorage.setItem("namespace", name);
    setChosen(name);
  };

  const main = useRef();
  useEffect(() => {
    document.title = `${name ?? current?.label ?? current?.under ?? "Not found"} · gaggle`;
    main.current.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [path]);

  const tab = ({ page, label }) =>
    html`<a href="#/${page}" aria-current=${label === (current?.label ?? current?.under) ? "page" : null}>${label}</a>`;
  const content = () => {
    if (!Page) return html`<${Empty} title="No such page"><a href="#/">Go to the cluster</a><//>`;
    const parameters = Object.fromEntries(new URLSearchParams(query));
    if (name) return html`<${Page} namespace=${itemNamespace} name=${name} parameters=${parameters} />`;
    return namespace !== undefined && html`<${Page} namespace=${namespace} />`;
  };
  return html`
    <header class="top">
      <span class="brand"><img src="/dashboard/icon.svg" alt="" />gaggle</span>
      <nav aria-label="Pages">${PAGES.filter((entry) => entry.label).map(tab)}</nav>
      <div class="actions">
        ${!name && html`<${NamespacePicker} namespaces=${namespaces} namespace=${namespace} choose=${choose} />`}
        <span class="user muted" title="Signed in as ${user}">${user}</span>
        <button class="theme" aria-label="Switch between light and dark" title="Light or dark" onClick=${toggleTheme} />
        ${!usesLink && html`<button onClick=${leave}>Sign out</button>`}
      </div>
    </header>
    <main tabindex="-1" ref=${main} class=${outage ? "stale" : ""}>
      ${outage && html`<${Disconnected} outage=${outage} />`}
      <${Guarded} key=${path}>${content()}<//>
    </main>
  `;
}

function SignedIn({ leave }) {
  const isVisible = useEvent(document, "visibilitychange", () => !document.hidden);
  const outage = useOutage(isVisible);
  useEffect(() => {
    if (outage?.code === 401) leave(outage);
  }, [outage]);
  return html`<${Live.Provider} value=${isVisible && !outage}><${Frame} outage=${outage} leave=${() => leave()} /><//>`;
}

function show(refusal) {
  const leave = (error) => {
    signOut();
    // For the page after a reload.
    sessionStorage.setItem("refusal", error?.message ?? "");
    show(error);
  };
  const page = session()
    ? html`<${SignedIn} leave=${leave} />`
    : html`<${SignIn} refusal=${refusal} done=${() => show()} />`;
  render(page, document.getElementById("app"));
}

/** A link's key is in the fragment, which a browser does not send. It is removed from the address at once. */
async function start() {
  const key = usesLink && /^#key=(.*)/.exec(location.hash)?.[1];
  if (!key) return show({ message: sessionStorage.getItem("refusal") });
  history.replaceState(null, "", "#/");
  show(await signIn(key).catch((error) => error));
}

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";
addEventListener("hashchange", () => location.hash.startsWith("#key=") && location.reload());
start();
