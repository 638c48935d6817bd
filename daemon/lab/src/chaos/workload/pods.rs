//! A Job, a Deployment, a StatefulSet and bare pods, checked for forbidden duplicate runs.

use super::{Ending, Findings, Scene, Workload};
use crate::history::check::work::check;
use crate::history::clients::Stop;
use crate::history::work::Work;
use crate::seed::Seed;
use anyhow::Result;

pub(super) struct Pods(Work);

impl Pods {
    pub(super) fn start(scene: &Scene) -> Result<Self> {
        Work::start(scene.cluster.bench, scene.time).map(Self)
    }
}

impl Workload for Pods {
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings> {
        let access = &scene.cluster.access;
        let seed = Seed::new(scene.seed);
        let judged = Stop::default();
        let evidence = std::thread::scope(|scope| {
            scope.spawn(|| self.0.follow(access, &seed, &judged));
            self.0.make_singles(access, &seed, &ending.faults);
            let evidence = ending.wait().and_then(|()| self.0.end(scene.cluster.bench));
            judged.stop();
            evidence
        })?;
        let containers: usize = evidence.identities.values().map(std::collections::BTreeMap::len).sum();
        Ok(Findings {
            summary: format!(
                "{} pods started, {} Job indexes, {containers} containers of {} at-most-once pods",
                evidence.starts.len(),
                evidence.completions,
                evidence.members
            ),
            violations: check(&evidence).into_iter().map(|violation| violation.what).collect(),
        })
    }
}
