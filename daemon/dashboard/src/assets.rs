//! The files in `web/`, embedded as they are. There is no build step.

use axum::extract::Request;
use axum::http::{Method, header};
use axum::response::{IntoResponse, Response};

/// Only the dashboard's own files run. Trusted Types make the browser refuse `innerHTML` and its relatives.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! embed {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("../web/", $name)))),+] };
}

const FILES: &[(&str, &str)] = embed![
    "api.js",
    "app.js",
    "files.js",
    "format.js",
    "icon.svg",
    "index.html",
    "live.js",
    "log.js",
    "pages/cluster.js",
    "pages/pod.js",
    "pages/services.js",
    "pages/sign-in.js",
    "pages/submit.js",
    "pages/volumes.js",
    "pages/workflow.js",
    "pages/workflows.js",
    "pages/workloads.js",
    "pods.js",
    "style.css",
    "tar.js",
    "ui.js",
    "vendor/LICENSES.txt",
    "vendor/dagre.js",
    "vendor/htm-preact.js",
    "workflow/artifacts.js",
    "workflow/files.js",
    "workflow/graph.js",
    "workflow/model.js",
    "workflow/run.js",
    "workflow/tasks.js",
    "workflow/timeline.js",
];

pub(crate) fn answer(request: &Request) -> Option<Response> {
    let name = match request.uri().path() {
        _ if !matches!(*request.method(), Method::GET | Method::HEAD) => return None,
        "/" => "index.html",
        path => path.strip_prefix("/dashboard/")?,
    };
    let (_, content) = FILES.iter().find(|(file, _)| *file == name)?;
    let media = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, media),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    Some((headers, [("cross-origin-opener-policy", "same-origin")], *content).into_response())
}
