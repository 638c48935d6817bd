//! Workflows' own metrics on `/metrics`, under Argo's names.

use gaggle_model::format::exposition::{Kind, Page};
use gaggle_sched::state::View;
use gaggle_workflow::metrics::{SeriesKind, current};

pub(crate) fn show(view: &View, page: &mut Page) {
    let now = gaggle_model::now().as_millisecond();
    for (name, family) in view.read(|store| current(store, now)) {
        let Some(first) = family.first() else { continue };
        let name = format!("argo_workflows_{name}");
        let kind = match first.kind {
            SeriesKind::Gauge => Kind::Gauge,
            SeriesKind::Counter => Kind::Counter,
            SeriesKind::Histogram => Kind::Histogram,
        };
        page.metric(&name, kind, &first.help.replace('\\', r"\\").replace('\n', r"\n"));
        for series in &family {
            let labels: Vec<_> = series.labels.iter().map(|(key, value)| (&**key, &**value)).collect();
            if kind != Kind::Histogram {
                page.sample(&name, &labels, series.value);
                continue;
            }
            let buckets = series.buckets.iter().map(|(bound, count)| (bound.to_string(), *count));
            for (bound, count) in buckets.chain([("+Inf".into(), series.count)]) {
                page.sample(&format!("{name}_bucket"), &[&labels[..], &[("le", &*bound)]].concat(), count);
            }
            page.sample(&format!("{name}_sum"), &labels, series.value);
            page.sample(&format!("{name}_count"), &labels, series.count);
        }
    }
}
