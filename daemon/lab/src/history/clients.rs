//! The clients. Each writes and reads through random nodes, and records every request and its outcome.
//!
//! Three kinds of objects test three guarantees:
//! - `register-N`: few, contended, one field. All clients create, compare-and-set and compare-and-delete them. Committed writes
//!   must be linearizable.
//! - `log-GENERATION-N`: append-only. All clients merge their own fields into them. An acknowledged field, whether committed or
//!   stored locally, is never lost.
//! - `thing-CLIENT-N`: owned by one client, which creates, changes, and perhaps deletes and recreates it. The last acknowledged
//!   write is the final state.

use super::access::{Access, Answer, Failure};
use super::record::{Action, Fields, Outcome, Recorder, Version};
use crate::seed::Seed;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// A dedicated namespace keeps other objects out of lists and watches.
pub(crate) const NAMESPACE: &str = "gaggle-chaos-writes";
/// Objects of the contended kinds.
const REGISTERS: usize = 3;
const LOGS: usize = 2;
/// How many fields a client adds to one generation of logs, which bounds the size of objects and of the history.
const GENERATION: usize = 12;
/// The limit on one client's things. Scale is not under test here.
const THINGS: usize = 600;
/// The highest rate at which a client uses up generations, which determines how many are created beforehand.
const GENERATIONS_PER_MINUTE: usize = 12;
/// Between two requests of one client.
const THINKS_MS: (u64, u64) = (10, 120);
/// Part of the warning for a write that was stored locally but not committed.
const KEPT: &str = "kept as intent";

/// The stop signal of a run.
#[derive(Debug, Default)]
pub struct Stop {
    stopped: Mutex<bool>,
    rung: Condvar,
}

impl Stop {
    /// Signals the end of the run.
    pub(crate) fn stop(&self) {
        *self.stopped.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.rung.notify_all();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.wait(Duration::ZERO)
    }

    /// Waits for this long or until the run ends. Returns whether it has ended.
    pub(crate) fn wait(&self, time: Duration) -> bool {
        let stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.rung.wait_timeout_while(stopped, time, |stopped| !*stopped);
        *waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// How many generations of logs a run of so long needs.
#[must_use]
pub(crate) fn generations(run: Duration) -> usize {
    1 + usize::try_from(run.as_secs()).unwrap_or(usize::MAX / 60) * GENERATIONS_PER_MINUTE / 60
}

/// Creates the shared objects, before the first fault.
pub(crate) fn prepare(access: &Access, generations: usize) -> anyhow::Result<()> {
    let space = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    let mut made = vec![("/api/v1/namespaces".to_owned(), space)];
    let logs = (0..generations).flat_map(|generation| (0..LOGS).map(move |log| log_name(generation, log)));
    made.extend(logs.map(|name| (collection(), body(&name, &Fields::new(), None))));
    for (path, object) in made {
        let answer = access.ask(1, "POST", &path, Some(("application/json", &object)));
        let created = matches!(&answer, Ok(Answer { code: 201, warnings, .. }) if warnings.is_empty());
        anyhow::ensure!(created, "preparing {}: {answer:?}", object["metadata"]["name"]);
    }
    Ok(())
}

/// The path of all `ConfigMap`s of the run.
#[must_use]
pub(crate) fn collection() -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/configmaps")
}

fn log_name(generation: usize, log: usize) -> String {
    format!("log-{generation}-{log}")
}

fn body(name: &str, fields: &Fields, expects: Option<&Version>) -> Value {
    let kind = name.split('-').next();
    let mut metadata = json!({ "name": name, "labels": { "kind": kind } });
    if let Some(version) = expects {
        metadata["resourceVersion"] = version.revision.to_string().into();
    }
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": fields})
}

/// Checks after healing that every contended object is still writable. One that refuses every write with a conflict loses no
/// acknowledged data, but is useless.
///
/// # Errors
///
/// Names the first that is not.
pub(crate) fn probe(
    access: &Access,
    recorder: &Recorder,
    number: usize,
    deadline: Duration,
) -> anyhow::Result<()> {
    let seed = Seed::new(0);
    let mut client = Client::new(access, recorder, number, &seed, 1);
    let registers = (0..REGISTERS).map(|register| format!("register-{register}"));
    for name in registers.chain((0..LOGS).map(|log| log_name(0, log))) {
        crate::bench::poll(deadline, &format!("a write of {name} to be ordered"), || {
            let value = client.value();
            let outcome = match (client.perform(Action::Get { name: name.clone(), at_least: None }), &name) {
                (Outcome::Found { .. }, name) if name.starts_with("log") => {
                    let fields = Fields::from([(value, "1".to_owned())]);
                    client.perform(Action::Merge { name: name.clone(), fields })
                }
                (Outcome::Found { version }, name) => {
                    let fields = Fields::from([("value".to_owned(), value)]);
                    client.perform(Action::Replace { name: name.clone(), expects: version, fields })
                }
                (Outcome::Absent, name) => {
                    let fields = Fields::from([("value".to_owned(), value)]);
                    client.perform(Action::Create { name: name.clone(), fields })
                }
                (other, _) => other,
            };
            anyhow::ensure!(matches!(outcome, Outcome::Committed { .. }), "the last one was {outcome:?}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// One client.
pub(crate) struct Client<'a> {
    access: &'a Access,
    recorder: &'a Recorder,
    number: usize,
    seed: Seed,
    /// The newest revision that this client has been shown: no answer may be older.
    session: u64,
    thing: Thing,
    generations: usize,
    appended: usize,
    /// Makes every written value unique.
    written: usize,
}

/// The object that a client works on alone.
#[derive(Default)]
struct Thing {
    number: usize,
    changes: usize,
    /// Its last acknowledged version.
    version: Option<Version>,
    /// Its state is unknown, at least for now, so the client leaves it alone.
    abandoned: bool,
}

impl<'a> Client<'a> {
    /// A client whose choices depend only on the seed.
    #[must_use]
    pub(crate) fn new(
        access: &'a Access,
        recorder: &'a Recorder,
        number: usize,
        seed: &Seed,
        generations: usize,
    ) -> Self {
        let seed = seed.part("client", number);
        let thing = Thing::default();
        Self { access, recorder, number, seed, session: 0, thing, generations, appended: 0, written: 0 }
    }

    /// Works until the run ends.
    pub(crate) fn run(&mut self, stop: &Stop) {
        while !stop.wait(self.seed.between(THINKS_MS.0, THINKS_MS.1)) && self.recorder.has_room() {
            match self.seed.below(10) {
                0..=3 => self.register(),
                4..=6 => self.append(),
                7..=8 => self.thing(),
                _ => self.list(),
            }
        }
    }

    fn list(&mut self) {
        let at_least = self.at_least();
        self.perform(Action::List { at_least });
    }

    /// Most reads require the client's last seen revision. Some do not, like kubectl's.
    fn at_least(&mut self) -> Option<u64> {
        (self.session > 0 && !self.seed.percent(20)).then_some(self.session)
    }

    fn value(&mut self) -> String {
        self.written += 1;
        format!("c{}-{}", self.number, self.written)
    }

    /// Reads a register and then does a compare-and-set.
    fn register(&mut self) {
        let name = format!("register-{}", self.seed.below(REGISTERS));
        let at_least = self.at_least();
        match self.perform(Action::Get { name: name.clone(), at_least }) {
            Outcome::Absent => {
                let fields = Fields::from([("value".to_owned(), self.value())]);
                self.perform(Action::Create { name, fields });
            }
            Outcome::Found { version } if self.seed.percent(8) => {
                self.perform(Action::Delete { name, expects: version });
            }
            Outcome::Found { version } => {
                let fields = Fields::from([("value".to_owned(), self.value())]);
                self.perform(Action::Replace { name, expects: version, fields });
            }
            _ => {}
        }
    }

    fn append(&mut self) {
        let generation = (self.appended / GENERATION).min(self.generations - 1);
        let name = log_name(generation, self.seed.below(LOGS));
        if self.appended < self.generations * GENERATION && !self.seed.percent(25) {
            self.appended += 1;
            let value = self.value();
            self.perform(Action::Merge { name, fields: Fields::from([(value, "1".to_owned())]) });
        } else {
            let at_least = self.at_least();
            self.perform(Action::Get { name, at_least });
        }
    }

    /// The next step in the life of this client's own object.
    fn thing(&mut self) {
        if self.thing.abandoned && self.thing.number < THINGS {
            self.thing = Thing { number: self.thing.number + 1, ..Thing::default() };
        }
        if self.thing.abandoned {
            return self.list();
        }
        let name = format!("thing-{}-{}", self.number, self.thing.number);
        let value = self.value();
        let fields = Fields::from([(format!("field-{}", self.thing.changes), value)]);
        let action = match &self.thing.version {
            None => Action::Create { name, fields },
            Some(version) if self.thing.changes > 1 && self.seed.percent(40) => {
                Action::Delete { name, expects: version.clone() }
            }
            Some(_) => Action::Merge { name, fields },
        };
        let deletes = matches!(action, Action::Delete { .. });
        match self.perform(action) {
            // Reuse the name: it must be a new object, whatever the documents retain of the old one.
            Outcome::Committed { .. } if deletes && self.seed.percent(60) => {
                self.thing = Thing { number: self.thing.number, ..Thing::default() };
            }
            Outcome::Committed { version } if !deletes && self.thing.changes < 5 => {
                self.thing.changes += 1;
                self.thing.abandoned = version.is_none();
                self.thing.version = version;
            }
            // A lagging node may not have it yet. Retry later through another node.
            Outcome::Refused { .. } => {}
            _ => self.thing.abandoned = true,
        }
    }

    fn perform(&mut self, action: Action) -> Outcome {
        let desktop = 1 + self.seed.below(self.access.desktops());
        let op = self.recorder.invoke(self.number, desktop, &action);
        let outcome = ask(self.access, desktop, &action);
        self.recorder.complete(op, &outcome);
        let seen = match &outcome {
            Outcome::Committed { version } => version.as_ref().map_or(0, |version| version.revision),
            Outcome::Found { version } => version.revision,
            Outcome::Listed { revision, .. } => *revision,
            _ => 0,
        };
        self.session = match &outcome {
            // The group recovered into a new epoch without this client's revision, so the client starts over.
            Outcome::Refused { code: 410, .. } => 0,
            _ => self.session.max(seen),
        };
        outcome
    }
}

/// Performs one action and returns its outcome.
#[must_use]
pub(crate) fn ask(access: &Access, desktop: usize, action: &Action) -> Outcome {
    let at = |name: &str| format!("{}/{name}", collection());
    let since = |at_least: &Option<u64>| at_least.map_or(String::new(), |r| format!("?resourceVersion={r}"));
    let json = "application/json";
    let answer = match action {
        Action::Create { name, fields } => {
            access.ask(desktop, "POST", &collection(), Some((json, &body(name, fields, None))))
        }
        Action::Replace { name, expects, fields } => {
            access.ask(desktop, "PUT", &at(name), Some((json, &body(name, fields, Some(expects)))))
        }
        Action::Merge { name, fields } => {
            let patch = json!({ "data": fields });
            access.ask(desktop, "PATCH", &at(name), Some(("application/merge-patch+json", &patch)))
        }
        Action::Delete { name, expects } => {
            let preconditions =
                json!({"resourceVersion": expects.revision.to_string(), "uid": expects.uid.clone()});
            let options =
                json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions});
            access.ask(desktop, "DELETE", &at(name), Some((json, &options)))
        }
        Action::Get { name, at_least } => {
            access.ask(desktop, "GET", &format!("{}{}", at(name), since(at_least)), None)
        }
        Action::List { at_least } => {
            let since = at_least.map_or(String::new(), |r| format!("&resourceVersion={r}"));
            let path = format!("{}?labelSelector=kind%3Dregister{since}", collection());
            access.ask(desktop, "GET", &path, None)
        }
    };
    outcome(action, answer)
}

/// Classifies a response.
fn outcome(action: &Action, answer: Result<Answer, Failure>) -> Outcome {
    let answer = match answer {
        Ok(answer) => answer,
        Err(Failure::NotSent(why)) => return Outcome::Refused { code: 0, why },
        Err(Failure::NoAnswer(why)) => return Outcome::Unknown { code: 0, why },
    };
    let kept = answer.warnings.iter().find(|warning| warning.contains(KEPT));
    let message = || answer.body["message"].as_str().unwrap_or_default().to_owned();
    match (answer.code, action) {
        (200..=299, Action::List { .. }) => listed(&answer.body).map_or_else(
            || Outcome::Unknown { code: 0, why: format!("a list that cannot be read: {}", answer.body) },
            |(revision, items)| Outcome::Listed { revision, items },
        ),
        (200..=299, Action::Get { .. }) => version(&answer.body).map_or_else(
            || Outcome::Unknown { code: 0, why: format!("an object that cannot be read: {}", answer.body) },
            |version| Outcome::Found { version },
        ),
        (200..=299, _) => match kept {
            Some(warning) => Outcome::Kept {
                warning: warning.clone(),
                uid: answer.body["metadata"]["uid"].as_str().map(str::to_owned),
            },
            // A deletion answers with a status, not with the object.
            None => Outcome::Committed { version: version(&answer.body) },
        },
        (404, Action::Get { .. }) => Outcome::Absent,
        // With 500 and 504, a write may have happened.
        (code @ (500 | 504), _) => Outcome::Unknown { code, why: message() },
        (code, _) => Outcome::Refused { code, why: message() },
    }
}

/// An object as the API writes it.
#[must_use]
pub(crate) fn version(object: &Value) -> Option<Version> {
    let metadata = &object["metadata"];
    let fields = match &object["data"] {
        Value::Null => Fields::new(),
        data => serde_json::from_value(data.clone()).ok()?,
    };
    Some(Version {
        uid: metadata["uid"].as_str()?.to_owned(),
        revision: metadata["resourceVersion"].as_str()?.parse().ok()?,
        fields,
    })
}

/// Created automatically in every namespace.
pub(crate) const NOT_OURS: &str = "kube-root-ca.crt";

/// Parses a list, without the objects that no client created.
#[must_use]
pub(crate) fn listed(list: &Value) -> Option<(u64, BTreeMap<String, Version>)> {
    let revision = list["metadata"]["resourceVersion"].as_str()?.parse().ok()?;
    let items = list["items"].as_array()?.iter().map(|object| {
        let name = object["metadata"]["name"].as_str()?;
        Some((name.to_owned(), version(object)?))
    });
    let mut items: BTreeMap<_, _> = items.collect::<Option<_>>()?;
    items.remove(NOT_OURS);
    Some((revision, items))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(action: &Action, code: u16, warnings: &[&str]) -> Outcome {
        let body = json!({
            "metadata": {"name": "a", "uid": "u", "resourceVersion": "7"}, "data": {"x": "1"}, "message": "m",
        });
        let warnings = warnings.iter().map(|&warning| warning.to_owned()).collect();
        outcome(action, Ok(Answer { code, warnings, body }))
    }

    #[test]
    fn every_answer_to_a_write_has_its_meaning() {
        let create = Action::Create { name: "a".into(), fields: Fields::new() };
        assert!(matches!(answered(&create, 201, &[]), Outcome::Committed { version: Some(_) }));
        assert!(matches!(
            answered(&create, 201, &["299 gaggle \"something else\""]),
            Outcome::Committed { .. }
        ));
        let kept = "299 gaggle \"no quorum: kept as intent on this desktop\"";
        assert!(matches!(answered(&create, 201, &[kept]), Outcome::Kept { .. }));
        assert!(matches!(answered(&create, 409, &[]), Outcome::Refused { code: 409, .. }));
        assert!(matches!(answered(&create, 503, &[]), Outcome::Refused { .. }));
        assert!(matches!(answered(&create, 504, &[]), Outcome::Unknown { .. }));
        let lost = Err(Failure::NoAnswer("cut".into()));
        assert!(matches!(outcome(&create, lost), Outcome::Unknown { .. }));
        let unsent = Err(Failure::NotSent("refused".into()));
        assert!(matches!(outcome(&create, unsent), Outcome::Refused { .. }));
    }

    #[test]
    fn a_read_finds_or_does_not_or_failed() {
        let get = Action::Get { name: "a".into(), at_least: None };
        let fields = Fields::from([("x".to_owned(), "1".to_owned())]);
        let version = Version { uid: "u".into(), revision: 7, fields };
        assert_eq!(answered(&get, 200, &[]), Outcome::Found { version });
        assert_eq!(answered(&get, 404, &[]), Outcome::Absent);
        assert!(matches!(answered(&get, 410, &[]), Outcome::Refused { code: 410, .. }));
    }

    #[test]
    fn the_end_is_heard_by_who_waits() {
        let stop = Stop::default();
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| stop.wait(Duration::from_secs(600)));
            stop.stop();
            assert!(waiter.join().unwrap());
        });
        assert!(stop.wait(Duration::ZERO));
    }
}
