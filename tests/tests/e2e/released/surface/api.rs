//! The resources, routes and JSON keys of a node. It must hold the latest release's fixtures, so that lists have items.

use super::Surface;
use anyhow::{Context, Result};
use gaggle_lab::bench::Desktop;
use serde_json::Value;

const API_PORT: u16 = 6443;
const ARGO_PORT: u16 = 2746;

/// Commands with JSON output.
const COMMANDS: [&str; 9] = [
    "status",
    "usage",
    "image ls",
    "volume ls",
    "volume ls -R data:",
    "volume snapshots data",
    "workflow get half-done",
    "get node d1",
    "get pvc data",
];

/// Routes that discovery does not list, and that answer a GET with JSON or JSON lines.
const DOCUMENTS: [&str; 11] = [
    "/version",
    "/gaggle/v1/status",
    "/gaggle/v1/peers",
    "/gaggle/v1/storage",
    "/gaggle/v1/images",
    "/gaggle/v1/namespaces/default/capacity",
    "/gaggle/v1/namespaces/default/image-builds?name=busybox",
    "/api/v1/namespaces/default/persistentvolumeclaims/data/files?depth=2",
    "/api/v1/namespaces/default/persistentvolumeclaims/data/files?snapshots=true",
    "/apis/usage.gaggle.dev/v1/totals",
    "/apis/usage.gaggle.dev/v1/namespaces/default/totals",
];

/// The other routes that discovery does not list.
const ROUTES: [&str; 15] = [
    "/gaggle/v1/evict",
    "/gaggle/v1/leave",
    "/gaggle/v1/path-check",
    "/gaggle/v1/pause",
    "/gaggle/v1/recover",
    "/gaggle/v1/revocations",
    "/gaggle/v1/users",
    "/apis/argoproj.io/v1alpha1/namespaces/default/workflows/half-done/artifacts/none",
    "/healthz",
    "/livez",
    "/readyz",
    "/metrics",
    "/openapi/v2",
    "/openapi/v3",
    "/openapi/v3/api/v1",
];

/// Calls of Argo's REST API that change nothing. One that is not served answers 501.
const ARGO_CALLS: &str = "\
    GET /api/v1/info /api/v1/version /api/v1/userinfo /api/v1/workflows/ /api/v1/workflows/default/@latest
    GET /api/v1/workflow-events/default /api/v1/stream/events/default /api/v1/workflows/default/none/log
    GET /artifacts/default/none/node/a /input-artifacts/default/none/node/a
    GET /artifact-files/default/workflows/none/node/outputs/a/file
    GET /api/v1/workflows/default /api/v1/workflows/default/none
    GET /api/v1/workflow-templates/default /api/v1/workflow-templates/default/none
    GET /api/v1/cron-workflows/default /api/v1/cron-workflows/default/none
    GET /api/v1/cluster-workflow-templates /api/v1/cluster-workflow-templates/none
    POST /api/v1/workflows/default /api/v1/workflows/default/lint /api/v1/workflows/default/submit
    POST /api/v1/workflow-templates/default /api/v1/cron-workflows/default /api/v1/cluster-workflow-templates
    PUT /api/v1/workflow-templates/default/none /api/v1/cron-workflows/default/none /api/v1/cluster-workflow-templates/none
    PUT /api/v1/workflows/default/none/suspend /api/v1/workflows/default/none/resume /api/v1/workflows/default/none/stop
    PUT /api/v1/workflows/default/none/terminate /api/v1/workflows/default/none/retry /api/v1/workflows/default/none/resubmit
    PUT /api/v1/cron-workflows/default/none/suspend /api/v1/cron-workflows/default/none/resume
    DELETE /api/v1/workflows/default/none /api/v1/workflow-templates/default/none
    DELETE /api/v1/cron-workflows/default/none /api/v1/cluster-workflow-templates/none";

/// Maps whose keys differ between runs or machines.
const KEYED_BY_DATA: [&str; 3] = [".status.nodes", ".builds", ".digests"];

/// The path of every key in a document, as jq writes it.
fn keys(path: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| keys(&format!("{path}[]"), item)).collect(),
        Value::Object(map) if KEYED_BY_DATA.contains(&path) => {
            map.values().flat_map(|item| keys(&format!("{path}[]"), item)).collect()
        }
        Value::Object(map) => {
            let fields = map.iter().filter(|(key, _)| *key != "managedFields");
            let fields = fields.map(|(key, value)| (format!("{path}.{key}"), value));
            fields.flat_map(|(path, value)| keys(&path, value).into_iter().chain([path])).collect()
        }
        _ => Vec::new(),
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn add_resources(surface: &mut Surface, node: &Desktop) -> Result<()> {
    let groups = node.fetch("/apis")?;
    let groups = groups["groups"].as_array().context("discovery lists no groups")?;
    let versions = groups.iter().filter_map(|group| group["versions"].as_array()).flatten();
    let roots = versions.filter_map(|version| Some(format!("/apis/{}", version["groupVersion"].as_str()?)));
    for root in roots.chain(["/api/v1".into()]) {
        for resource in node.fetch(&root)?["resources"].as_array().into_iter().flatten() {
            let subject = format!("{root}/{}", resource["name"].as_str().unwrap_or_default());
            surface.add(&subject, strings(&resource["verbs"]).chain(strings(&resource["shortNames"])));
        }
    }
    Ok(())
}

pub(crate) fn surface(node: &Desktop) -> Result<Surface> {
    let mut surface = Surface::default();
    add_resources(&mut surface, node)?;
    for command in COMMANDS.map(|command| format!("{command} -o json")) {
        surface.add(&format!("gaggle {command}"), keys("", &node.gaggle(&command)?.json()?));
    }
    for path in DOCUMENTS {
        let answer = node.kubectl(&format!("get --raw '{path}'"))?.ok()?;
        for document in serde_json::Deserializer::from_str(&answer).into_iter() {
            surface.add(&format!("GET {path}"), keys("", &document?));
        }
    }

    let token = node.kubectl("config view --raw -o jsonpath={..token}")?.ok()?;
    // A stream ends with the time limit, after its head has arrived.
    let curl = |method: &str, port: u16, path: &str, format: &str| {
        let options =
            format!("-sk --noproxy '*' --max-time 1 -o /dev/null -H 'Authorization: Bearer {token}'");
        let line = format!("curl {options} -X {method} -w '{format}' 'https://127.0.0.1:{port}{path}'");
        node.exec(&line).map(|outcome| outcome.stdout)
    };
    // The refusal of OPTIONS names a route's methods, and changes nothing.
    for path in DOCUMENTS.into_iter().filter(|path| !path.ends_with("=true")).chain(ROUTES) {
        let methods = curl("OPTIONS", API_PORT, path, "%header{allow}")?;
        surface.add(path, methods.split(',').filter(|method| !method.is_empty()));
    }
    for line in ARGO_CALLS.lines() {
        let (method, paths) = line.trim().split_once(' ').context("a call has no path")?;
        for path in paths.split(' ') {
            let code = curl(method, ARGO_PORT, path, "%{http_code}")?;
            let is_served = !matches!(code.as_str(), "000" | "501");
            surface.add(&format!("Argo {method} {path}"), is_served.then_some(code));
        }
    }
    Ok(surface)
}
