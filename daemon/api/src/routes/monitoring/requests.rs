//! What is counted of requests: how many there were, how they ended, how long they took, how many there are now.

use crate::access::{Asked, Attributes};
use crate::http::body::media_type;
use crate::routes::discovery;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::middleware::Next;
use axum::response::Response;
use gaggle_model::format::exposition::{Kind, Page};
use gaggle_model::kinds::{Kinds, Subresource};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long requests take is told by how many took at most so many seconds: the steps of Kubernetes' API server.
const STEPS_S: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 15.0,
    20.0, 30.0, 45.0, 60.0,
];

/// Differing requests that are told apart. Further ones count without the name of what they are about.
const SERIES: usize = 4096;

/// What goes on until one side ends it, and is not measured in seconds.
const WATCH: &str = "WATCH";
const CONNECT: &str = "CONNECT";
const CONNECTING: [&str; 4] = ["attach", "exec", "portforward", "proxy"];

/// By what requests are told apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct About {
    verb: &'static str,
    /// All three are empty for a path that names no resource, or none that there is.
    group: String,
    resource: String,
    subresource: String,
}

/// Requests of one kind that ended alike.
#[derive(Clone, Debug, Default)]
struct Series {
    count: u64,
    /// How many of them took at most each step, and not the one below; the last took longer than all steps.
    steps: [u64; STEPS_S.len() + 1],
    total: Duration,
}

/// Everything that was counted since the start.
pub(crate) struct Requests {
    kinds: Kinds,
    /// By what they are about and the code of the answer.
    series: Mutex<BTreeMap<(About, u16), Series>>,
    reading: AtomicUsize,
    writing: AtomicUsize,
}

/// For `axum::middleware::from_fn_with_state`, behind the gate, which knows what a request is about.
pub(crate) async fn count(State(requests): State<Arc<Requests>>, request: Request, next: Next) -> Response {
    let Some(attributes) = request.extensions().get::<Attributes>().cloned() else {
        return next.run(request).await;
    };
    let about = About::of(attributes, request.headers());
    let now = match about.verb {
        WATCH | CONNECT => None,
        "GET" | "LIST" => Some(Running::new(&requests.reading)),
        _ => Some(Running::new(&requests.writing)),
    };
    let begun = Instant::now();
    let response = next.run(request).await;
    let took = now.is_some().then(|| begun.elapsed());
    requests.note(about, response.status().as_u16(), took);
    response
}

/// A request that is being answered; it may be dropped at any time.
struct Running<'a>(&'a AtomicUsize);

impl<'a> Running<'a> {
    fn new(running: &'a AtomicUsize) -> Self {
        running.fetch_add(1, Ordering::Relaxed);
        Self(running)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl About {
    fn of(attributes: Attributes, headers: &HeaderMap) -> Self {
        let (group, resource, subresource) = match attributes.asked {
            Asked::Objects { group, resource, subresource, .. } => (group, resource, subresource),
            Asked::Path(_) => Default::default(),
        };
        let verb = match attributes.verb.as_str() {
            _ if CONNECTING.contains(&subresource.as_str()) => CONNECT,
            "patch" if media_type(headers).starts_with("application/apply-patch") => "APPLY",
            "get" | "head" => "GET",
            "list" => "LIST",
            "watch" => WATCH,
            "create" | "post" => "POST",
            "update" | "put" => "PUT",
            "patch" => "PATCH",
            "delete" => "DELETE",
            "deletecollection" => "DELETECOLLECTION",
            _ => "other",
        };
        Self { verb, group, resource, subresource }
    }

    /// Whether there is such a thing: names that clients make up are not kept.
    fn is_known(&self, kinds: &Kinds) -> bool {
        let part = self.subresource.as_str();
        let has = |parts: &[Subresource]| part.is_empty() || parts.iter().any(|one| one.name() == part);
        kinds
            .now()
            .all()
            .any(|kind| kind.group == self.group && kind.plural == self.resource && has(&kind.subresources))
            || (part.is_empty()
                && discovery::answered().any(|one| one.group == self.group && one.plural == self.resource))
    }
}

impl Requests {
    pub(crate) fn new(kinds: Kinds) -> Self {
        Self { kinds, series: Mutex::default(), reading: AtomicUsize::new(0), writing: AtomicUsize::new(0) }
    }

    /// `took`: `None` for what is not measured in seconds.
    fn note(&self, about: About, code: u16, took: Option<Duration>) {
        let mut key = (about, code);
        let held = {
            let mut all = self.series.lock().unwrap_or_else(PoisonError::into_inner);
            match all.get_mut(&key) {
                Some(series) => return series.add(took),
                None => all.len(),
            }
        };
        if held >= SERIES || !key.0.is_known(&self.kinds) {
            key.0 = About { verb: key.0.verb, ..About::default() };
        }
        self.series.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default().add(took);
    }

    pub(crate) fn show(&self, page: &mut Page) {
        let all = self.series.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let name = "apiserver_request_total";
        page.metric(name, Kind::Counter, "Completed requests, by verb, resource and status code.");
        for ((about, code), series) in &all {
            let code = code.to_string();
            page.sample(name, &[&about.labels()[..], &[("code", code.as_str())]].concat(), series.count);
        }
        // However they ended.
        let mut by_about: BTreeMap<&About, Series> = BTreeMap::new();
        for ((about, _), series) in
            all.iter().filter(|((about, _), _)| ![WATCH, CONNECT].contains(&about.verb))
        {
            by_about.entry(about).or_default().join(series);
        }
        let name = "apiserver_request_duration_seconds";
        page.metric(name, Kind::Histogram, "How long it took until requests were answered, in seconds.");
        for (about, series) in by_about {
            series.show(name, &about.labels(), page);
        }
        let name = "apiserver_current_inflight_requests";
        page.metric(name, Kind::Gauge, "Requests in flight, excluding watches and streams.");
        for (kind, running) in [("mutating", &self.writing), ("readOnly", &self.reading)] {
            page.sample(name, &[("request_kind", kind)], running.load(Ordering::Relaxed));
        }
    }
}

impl About {
    fn labels(&self) -> [(&str, &str); 4] {
        [
            ("verb", self.verb),
            ("group", &self.group),
            ("resource", &self.resource),
            ("subresource", &self.subresource),
        ]
    }
}

impl Series {
    fn add(&mut self, took: Option<Duration>) {
        self.count += 1;
        if let Some(took) = took {
            let step = STEPS_S.partition_point(|step| *step < took.as_secs_f64());
            self.steps[step] += 1;
            self.total += took;
        }
    }

    fn join(&mut self, other: &Self) {
        self.count += other.count;
        self.total += other.total;
        for (own, other) in self.steps.iter_mut().zip(other.steps) {
            *own += other;
        }
    }

    /// Each step counts those of the steps below it, too.
    fn show(&self, name: &str, labels: &[(&str, &str)], page: &mut Page) {
        let bucket = format!("{name}_bucket");
        let mut sum = 0;
        let steps = STEPS_S.iter().map(ToString::to_string).chain(["+Inf".to_owned()]);
        for (step, count) in steps.zip(self.steps) {
            sum += count;
            page.sample(&bucket, &[labels, &[("le", step.as_str())]].concat(), sum);
        }
        page.sample(&format!("{name}_sum"), labels, self.total.as_secs_f64());
        page.sample(&format!("{name}_count"), labels, sum);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::state::View;

    fn about(verb: &'static str, resource: &str, subresource: &str) -> About {
        About { verb, group: String::new(), resource: resource.into(), subresource: subresource.into() }
    }

    fn shown(requests: &Requests) -> String {
        let mut page = Page::default();
        requests.show(&mut page);
        page.into_text()
    }

    #[test]
    fn requests_are_told_apart_by_what_they_are_about_and_measured_together() {
        let requests = Requests::new(Kinds::new(View::default()));
        for (code, took_ms) in [(200, 5), (200, 30), (404, 70_000)] {
            requests.note(about("GET", "pods", ""), code, Some(Duration::from_millis(took_ms)));
        }
        requests.note(about(WATCH, "pods", ""), 200, None);
        let text = shown(&requests);
        let of = "verb=\"GET\",group=\"\",resource=\"pods\",subresource=\"\"";
        for line in [
            format!("apiserver_request_total{{{of},code=\"200\"}} 2"),
            format!("apiserver_request_total{{{of},code=\"404\"}} 1"),
            format!("apiserver_request_duration_seconds_bucket{{{of},le=\"0.005\"}} 1"),
            format!("apiserver_request_duration_seconds_bucket{{{of},le=\"60\"}} 2"),
            format!("apiserver_request_duration_seconds_bucket{{{of},le=\"+Inf\"}} 3"),
            format!("apiserver_request_duration_seconds_sum{{{of}}} 70.035"),
            format!("apiserver_request_duration_seconds_count{{{of}}} 3"),
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
        }
        assert!(!text.contains("duration_seconds_count{verb=\"WATCH\""), "a watch has no duration");
    }

    #[test]
    fn names_that_somebody_makes_up_take_no_room() {
        let requests = Requests::new(Kinds::new(View::default()));
        for number in 0..10_000 {
            requests.note(about("GET", &format!("things-{number}"), ""), 404, Some(Duration::ZERO));
            requests.note(about("GET", "pods", &format!("part-{number}")), 404, Some(Duration::ZERO));
        }
        assert_eq!(requests.series.lock().unwrap().len(), 1);
        assert!(shown(&requests).contains("resource=\"\",subresource=\"\",code=\"404\"} 20000"));
    }
}
