//! The steps of a chaos run, and their form in a report or a user's file. Pure.

use super::action::Action;
use super::words::{self, Size};
use anyhow::{Context, Result, anyhow, bail, ensure};
use gaggle_model::format::document::{decode, read_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

/// The history of the writes workload must fit into memory.
pub(crate) const MAX_MINUTES: f64 = 120.0;
/// A random schedule's last step may begin just before its time is up, and overloads come on top.
const MAX_SECONDS: f64 = 2.0 * 60.0 * MAX_MINUTES;

/// Faults that are in effect together, and what follows them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stage {
    pub actions: Vec<Action>,
    pub holds: Duration,
    pub calm: Duration,
    /// Whether the cluster must recover before the next step.
    pub whole: bool,
}

impl Stage {
    /// Its faults, with nodes named by their role.
    pub(crate) fn describe(&self) -> String {
        self.actions.iter().map(Action::planned).collect::<Vec<_>>().join(" + ")
    }

    /// Whether it only slows the nodes down.
    pub(crate) fn is_overload(&self) -> bool {
        !self.actions.is_empty() && self.actions.iter().all(|action| matches!(action, Action::Overload(_)))
    }
}

/// A [`Stage`] as it is written.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a step, such as {faults: [kill leader], hold_s: 5}")]
pub(crate) struct Entry {
    faults: Vec<String>,
    hold_s: f64,
    #[serde(default)]
    pause_s: f64,
    /// Whether the next step begins without waiting for the recovery.
    #[serde(default)]
    overlap: bool,
}

impl From<&Stage> for Entry {
    fn from(stage: &Stage) -> Self {
        let seconds = |time: Duration| time.as_millis() as f64 / 1000.0;
        Self {
            faults: stage.actions.iter().map(Action::words).collect(),
            hold_s: seconds(stage.holds),
            pause_s: seconds(stage.calm),
            overlap: !stage.whole,
        }
    }
}

impl Entry {
    fn stage(&self, size: Size) -> Result<Stage> {
        ensure!(!self.faults.is_empty(), "it has no faults");
        let mut actions = Vec::new();
        for fault in &self.faults {
            actions.extend(words::parse(fault, size).map_err(|error| anyhow!("{fault:?}: {error}"))?);
        }
        let time = |name: &str, seconds: f64| {
            ensure!((0.0..=MAX_SECONDS).contains(&seconds), "{name} must be from 0 to {MAX_SECONDS} seconds");
            Ok(Duration::from_millis((seconds * 1000.0).round() as u64))
        };
        let holds = time("hold_s", self.hold_s)?;
        Ok(Stage { actions, holds, calm: time("pause_s", self.pause_s)?, whole: !self.overlap })
    }
}

/// What a replay takes from a report, or from a file with only a schedule.
#[derive(Debug, Deserialize)]
#[serde(expecting = "a mapping with the key `schedule`")]
pub(crate) struct Replay {
    pub seed: Option<u64>,
    /// Hosts and guests.
    pub nodes: Option<u8>,
    pub guests: Option<u8>,
    schedule: Option<Vec<Value>>,
}

/// An error names its key.
fn typed<T: DeserializeOwned>(value: &Value) -> Result<T> {
    serde_path_to_error::deserialize(value).map_err(|error| anyhow!("{error}"))
}

impl Replay {
    /// Reads JSON or YAML.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self> {
        let text = decode(bytes).map_err(anyhow::Error::msg)?;
        let mut documents =
            read_all(&text).map_err(|error| anyhow!("it is not valid {}: {}", error.format, error.why))?;
        documents.retain(|document| !document.value.is_null());
        let count = documents.len();
        let document = documents.pop().filter(|_| count == 1);
        let document = document.with_context(|| format!("it must hold one document, and has {count}"))?;
        ensure!(document.value.is_object(), "it must be a mapping with the key `schedule`");
        if let Some(duplicate) = document.duplicates.first() {
            bail!("it has {} twice: keep one", duplicate.path);
        }
        typed(&document.value)
    }

    /// Not empty.
    pub(crate) fn stages(&self, size: Size) -> Result<Vec<Stage>> {
        let entries = match (&self.schedule, self.seed) {
            (Some(entries), _) if !entries.is_empty() => entries,
            (None, Some(seed)) => {
                bail!(
                    "it has no `schedule`. Repeat a run of an older release with --seed {seed} and its other options"
                )
            }
            _ => bail!("it needs a `schedule` with at least one step"),
        };
        let stage = |(entry, number): (&Value, usize)| {
            let stage = typed::<Entry>(entry).and_then(|entry| entry.stage(size));
            stage.with_context(|| format!("step {number}"))
        };
        let stages: Vec<Stage> = entries.iter().zip(1..).map(stage).collect::<Result<_>>()?;
        let time: Duration = stages.iter().map(|stage| stage.holds + stage.calm).sum();
        ensure!(
            time.as_secs_f64() <= MAX_SECONDS,
            "its steps last more than {MAX_SECONDS} seconds: split it"
        );
        Ok(stages)
    }
}

#[cfg(test)]
mod tests {
    use super::super::fault::Fault;
    use super::super::overload;
    use super::super::plan::{Choices, Kind, steps};
    use super::*;
    use crate::seed::Seed;
    use clap::ValueEnum;

    const SIZE: Size = Size { hosts: 5, guests: 2 };

    fn read(text: &str) -> Result<Vec<Stage>, String> {
        Replay::read(text.as_bytes())
            .and_then(|replay| replay.stages(SIZE))
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_replay_has_the_steps_of_its_report() {
        let kinds = Kind::value_variants().to_vec();
        let choices =
            Choices { hosts: 5, guests: 2, kinds, pods: "app in (a, b)".into(), recovery: Duration::ZERO };
        let mut stages = steps(&mut Seed::new(1), &choices, Duration::from_secs(5000));
        overload::insert(&mut Seed::new(1), overload::Kind::value_variants(), &mut stages);
        let schedule: Vec<Entry> = stages.iter().map(Entry::from).collect();
        let replayed =
            read(&serde_json::json!({"verdict": "failed", "schedule": schedule}).to_string()).unwrap();
        for action in stages.iter_mut().flat_map(|stage| &mut stage.actions) {
            // The first group of a partition stands for all other nodes, and is not written.
            if let Action::Node(Fault::Partition(groups)) = action {
                groups[0].clear();
            }
        }
        assert_eq!(replayed, stages);
    }

    #[test]
    fn fuzz_schedules() {
        let seeds = [
            r#"{"seed": 1, "schedule": [{"faults": ["shutdown leader d2 --start-order d2,leader"], "hold_s": 1.5}]}"#,
            "schedule:\n- {faults: [clock-jump other1 -2h, delay 5ms], hold_s: 2, pause_s: 1, overlap: true}",
            "schedule:\n- {faults: ['pause-pods a in (b) --pick 2', partition d1 guest1, starve all 5], hold_s: 0}",
        ];
        gaggle_fuzz::run(seeds, |bytes| {
            let Ok(stages) = Replay::read(bytes).and_then(|replay| replay.stages(SIZE)) else { return };
            let schedule: Vec<Entry> = stages.iter().map(Entry::from).collect();
            assert_eq!(read(&serde_json::json!({"schedule": schedule}).to_string()), Ok(stages));
        });
    }

    #[test]
    fn a_schedule_may_be_yaml_as_windows_saves_it() {
        let stages =
            read("\u{feff}# mine\r\nschedule:\r\n- faults: [power-loss all, loss 5]\r\n  hold_s: 2\r\n")
                .unwrap();
        assert_eq!(stages[0].describe(), "power-loss d1 d2 d3 d4 d5 d6 d7 + loss 5");
        assert_eq!((stages[0].holds.as_secs(), stages[0].whole), (2, true));
    }

    #[test]
    fn a_wrong_schedule_is_refused_with_its_step() {
        for (step, words) in [
            ("{faults: [kil d1], hold_s: 1}", "step 2: \"kil d1\": unrecognized subcommand 'kil'"),
            ("{faults: [kill other5], hold_s: 1}", "there is no other5"),
            ("{faults: [kill d8], hold_s: 1}", "write d1 to d7"),
            ("{faults: [kill leader leader], hold_s: 1}", "leader is named twice"),
            ("{faults: [shutdown d1 --start-order d2], hold_s: 1}", "must name the nodes that shut down"),
            ("{faults: [kill-pods], hold_s: 1}", "<SELECTOR>"),
            ("{faults: [''], hold_s: 1}", "lists the faults"),
            ("{faults: [], hold_s: 1}", "no faults"),
            ("{faults: [kill d1], hold: 1}", "unknown field `hold`"),
            ("{faults: [kill d1], hold_s: -1}", "hold_s must be from 0"),
            ("{faults: [kill d1], hold_s: 14400}", "split it"),
            ("{faults: [kill d1], hold_s: 5s}", "step 2: hold_s: invalid type"),
            ("{faults: [kill d1], faults: [kill d2], hold_s: 1}", "faults twice"),
            ("kill d1", "expected a step"),
        ] {
            let error = read(&format!("schedule: [{{faults: [kill d1], hold_s: 1}}, {step}]")).unwrap_err();
            assert!(error.contains(words), "{step}: {error}");
        }
        assert!(read(r#"{"seed": 7, "faults": []}"#).unwrap_err().contains("--seed 7"));
        assert!(read("").unwrap_err().contains("one document"));
    }
}
