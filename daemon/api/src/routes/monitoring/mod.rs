//! `GET /metrics`: what this desktop has measured of its API, under the names that Kubernetes' API server uses where it has
//! such a thing, so that dashboards for that one show something here.

mod requests;

pub(crate) use requests::{Requests, count};

use crate::http::version::GIT_VERSION;
use crate::state::ApiState;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use gaggle_model::format::exposition::{Kind, MEDIA, Page};
use nix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::time::Duration;

/// Everything that is measured here; `own` adds what the daemon knows beside the API.
pub(crate) fn answer(state: &ApiState, requests: &Requests, own: impl Fn(&mut Page)) -> Response {
    let mut page = Page::default();
    requests.show(&mut page);
    objects(state, &mut page);
    page.metric("kubernetes_build_info", Kind::Gauge, "The Kubernetes version that is served, always 1.");
    let version = [("major", "1"), ("minor", "32"), ("git_version", GIT_VERSION)];
    page.sample("kubernetes_build_info", &version, 1);
    process(&mut page);
    super::argo::metrics::show(&state.view, &mut page);
    own(&mut page);
    ([(CONTENT_TYPE, MEDIA)], page.into_text()).into_response()
}

fn objects(state: &ApiState, page: &mut Page) {
    let name = "apiserver_storage_objects";
    page.metric(name, Kind::Gauge, "Objects in this node's local replica, by resource.");
    let kinds = state.kinds.now();
    // A kind may be served in several versions.
    let counts: BTreeMap<String, usize> = state.view.read(|store| {
        let resources = kinds.all().map(|kind| kind.resource());
        resources.map(|resource| (resource.to_string(), store.count(&resource))).collect()
    });
    for (resource, count) in counts {
        page.sample(name, &[("resource", &resource)], count);
    }
}

/// What the daemon takes, as programs of all kinds tell it.
fn process(page: &mut Page) {
    if let Ok(taken) = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID) {
        let name = "process_cpu_seconds_total";
        page.metric(name, Kind::Counter, "CPU time used by this daemon, in seconds.");
        page.sample(name, &[], Duration::from(taken).as_secs_f64());
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    if let Some(bytes) = resident_bytes(&status) {
        page.gauge("process_resident_memory_bytes", "Memory that this daemon has now, in bytes.", bytes);
    }
}

/// From `/proc/self/status`.
fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_told_in_bytes() {
        assert_eq!(resident_bytes("VmHWM:\t  9 kB\nVmRSS:\t   2048 kB\nVmSwap:\t 0 kB\n"), Some(2 << 20));
        assert_eq!(resident_bytes("Name:\tgaggle\n"), None);
    }
}
