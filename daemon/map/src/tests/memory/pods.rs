//! The state of the cluster, and what its pods do to it. Pods read only what was uploaded.

use crate::plan::{Kind, Lifecycle, Pods, Submission};
use base64::prelude::{BASE64_STANDARD, Engine};
use gaggle_client_base::volume::serve::{NamedFile, attributes_of};
use gaggle_worker::journal::{self, End};
use gaggle_worker::{list, paths};
use gaggle_workflow::record::Phase;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Weak;

/// Steps without progress after which a user stops a submission whose inputs will never come.
const ABANDONED_AFTER: u32 = 400;

/// Directories exist only as parts of paths.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    File(String),
    Link(String),
}

/// What a pod gets of a served file.
#[derive(PartialEq)]
enum InPlace {
    Away,
    Changed,
    Read(String),
}

/// A task, or the reduce step.
pub(crate) struct Command {
    pub key: String,
    pub name: String,
    /// Its input, or the reduce step's list.
    pub input: String,
    /// The files of its companion, and its reference.
    pub others: Vec<String>,
    /// What its pod waits for, if the submission awaits inputs.
    pub reads: Vec<String>,
    pub script: String,
    /// Stands for the image, the variables and the parameters.
    pub settings: String,
    /// What it appends to `{output}`, for each file that it writes.
    pub suffixes: &'static [&'static str],
    pub is_reduce: bool,
}

pub(crate) struct Pod {
    pub key: String,
    /// Those that it has yet to run.
    pub commands: Vec<Command>,
    /// `None` if a Job has lost it.
    pub phase: Option<Phase>,
    pub was_stopped: bool,
}

pub(crate) struct Submitted {
    pub submission: Submission,
    pub pods: Vec<Pod>,
    /// Of its scripts and journals.
    pub directory: String,
    pub is_stopped: bool,
    pub idle: u32,
}

pub(crate) struct Cluster {
    pub kind: Kind,
    pub name: String,
    /// By `VOLUME/PATH`. The run's volume is `v`.
    pub files: BTreeMap<String, Node>,
    pub submitted: Vec<Submitted>,
    pub secrets: BTreeSet<String>,
    /// The served claims, each with its files while a command serves it.
    pub served: BTreeMap<String, Weak<Vec<NamedFile>>>,
    pub is_locked: bool,
    pub random: StdRng,
    /// How likely a task is to fail or to lose its pod.
    pub faults: f64,
    /// The keys of the tasks that have succeeded, in order. A result has its place in this list, so no two are equal.
    pub succeeded: Vec<String>,
}

impl Cluster {
    pub(crate) fn new(kind: Kind, name: &str, random: StdRng) -> Self {
        Self {
            kind,
            name: name.into(),
            files: BTreeMap::new(),
            submitted: Vec::new(),
            secrets: BTreeSet::new(),
            served: BTreeMap::new(),
            is_locked: false,
            random,
            faults: 0.0,
            succeeded: Vec::new(),
        }
    }

    pub(crate) fn below(&self, path: &str) -> impl Iterator<Item = (&String, &Node)> {
        self.files.range(format!("{path}/")..format!("{path}0"))
    }

    pub(crate) fn read(&self, path: &str) -> Option<&str> {
        match self.files.get(path)? {
            Node::File(content) => Some(content),
            Node::Link(_) => None,
        }
    }

    pub(crate) fn remove(&mut self, path: &str) {
        let below: Vec<_> = self.below(path).map(|(path, _)| path.clone()).collect();
        below.iter().map(String::as_str).chain([path]).for_each(|path| drop(self.files.remove(path)));
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.submitted.iter().any(|it| it.submission.stage != Lifecycle::Finished)
    }

    /// Lets one pod of each submission take one step.
    pub(crate) fn step(&mut self) {
        let mut submitted = std::mem::take(&mut self.submitted);
        submitted
            .iter_mut()
            .filter(|it| it.submission.stage != Lifecycle::Finished)
            .for_each(|it| self.step_in(it));
        self.submitted = submitted;
    }

    fn step_in(&mut self, Submitted { submission, pods, directory, is_stopped, idle }: &mut Submitted) {
        let is_open = |pod: &Pod| pod.phase.is_some_and(|phase| !phase.is_finished());
        *is_stopped |= *idle > ABANDONED_AFTER;
        if *is_stopped {
            for pod in pods.iter_mut().filter(|pod| is_open(pod)) {
                pod.phase = Some(Phase::Failed);
                pod.was_stopped = true;
            }
        }
        let has_all = pods.iter().take(submission.keys.len()).all(|pod| pod.phase == Some(Phase::Succeeded));
        let open =
            (0..pods.len()).filter(|at| is_open(&pods[*at]) && (has_all || !pods[*at].commands[0].is_reduce));
        let Some(at) = open.collect::<Vec<_>>().choose(&mut self.random).copied() else {
            submission.stage = Lifecycle::Finished;
            return;
        };
        let pod = &mut pods[at];
        // Each part of a task list stands for the worker that takes it. Any node's journal may get a record.
        let is_queue = submission.pods == Pods::Queue;
        let writer = if is_queue {
            paths::files_of(["a", "b"][self.random.random_range(0..2)], 0)
        } else {
            pod.key.clone()
        };
        let has_journal = submission.pods.have_journals() && !pod.commands[0].is_reduce;
        let batch = has_journal.then(|| format!("{directory}/{writer}"));
        let file = paths::part(at as u32);
        let script = batch.as_ref().map(|_| self.read(&format!("{directory}/{file}")));
        let command = &pod.commands[0];
        let in_place = self.read_in_place(submission.name(), &command.input);
        let others: Vec<_> =
            command.others.iter().map(|path| self.read_in_place(submission.name(), path)).collect();
        let is_any = |state: InPlace| others.iter().chain([&in_place]).flatten().any(|own| *own == state);
        let is_away = is_any(InPlace::Away);
        let is_absent = |path: &String| {
            path.starts_with("v/") && self.read(path).is_none() && self.below(path).next().is_none()
        };
        let output = match script {
            Some(None) => None,
            // The command that finished an upload leaves out the tasks that are not its own.
            Some(Some(script)) if !script.contains(&command.key) => Some(None),
            None if submission.awaits_inputs && command.reads.iter().any(is_absent) => None,
            _ if is_away => None,
            _ if is_any(InPlace::Changed) => return pod.phase = Some(Phase::Failed),
            script => self.output(command, directory, script.flatten(), in_place).map(|output| {
                let others = command.others.iter().zip(&others).map(|(path, in_place)| match in_place {
                    Some(InPlace::Read(content)) => content,
                    _ => self.read(path).unwrap_or_else(|| panic!("a task started before {path} was there")),
                });
                Some(others.chain([&*output]).collect::<String>())
            }),
        };
        // The worker's program finds that tasks were left out of the list.
        if output.is_none() && command.is_reduce && is_queue && !is_away {
            return pod.phase = Some(Phase::Failed);
        }
        let Some(output) = output else {
            assert!(
                submission.awaits_inputs || submission.reads_in_place,
                "{} started before {} was there",
                submission.name(),
                command.input
            );
            *idle += 1;
            return;
        };
        *idle = 0;
        let name = submission.name();
        if pod.phase == Some(Phase::Pending) {
            pod.phase = Some(Phase::Running);
            if batch.is_none() {
                self.remove(&format!("v/tasks/{}", command.key));
            }
            // On gaggle a marker may be visible before the files are safe.
            if batch.is_none() && self.kind == Kind::Workflow && self.random.random() {
                self.store(command, name, "unfinished");
            }
            return;
        }
        let fails = self.random.random_bool(self.faults);
        match (output, batch) {
            (None, _) => {}
            _ if fails && self.kind == Kind::Job && self.random.random() => return pod.phase = None,
            (_, None) if fails => return pod.phase = Some(Phase::Failed),
            (_, Some(batch)) if fails => self.record(&batch, &format!("1,,bm8=:{}:0:", command.key)),
            (Some(output), Some(batch)) if command.suffixes.len() == 1 && command.input.starts_with("v/") => {
                let digits = BASE64_STANDARD.encode(output);
                self.record(&batch, &format!("packed,{},{digits}:{}:ok:", command.suffixes[0], command.key));
                self.succeeded.push(command.key.clone());
            }
            (Some(output), batch) => {
                self.store(command, name, &output);
                batch.inspect(|batch| self.record(batch, &format!("stored,,:{}:ok:", command.key)));
                self.succeeded.extend((!command.is_reduce).then(|| command.key.clone()));
            }
        }
        pod.commands.remove(0);
        if pod.commands.is_empty() {
            pod.phase = Some(Phase::Succeeded);
        }
    }

    /// `None` for an input that is not read in place.
    fn read_in_place(&self, claim: &str, input: &str) -> Option<InPlace> {
        let path = input.strip_prefix("in-place/")?;
        let Some(files) = self.served.get(claim).and_then(Weak::upgrade) else { return Some(InPlace::Away) };
        let file = files
            .iter()
            .find(|file| file.path == std::path::Path::new(path))
            .expect("a source has all files");
        Some(match attributes_of("pc".as_ref(), &file.source) {
            Ok(now) if now == file.attributes => {
                InPlace::Read(std::fs::read_to_string(&file.source).unwrap())
            }
            _ => InPlace::Changed,
        })
    }

    /// What the command writes. `own` is the directory of its submission. `None` if a file that it reads is missing.
    fn output(
        &self,
        command: &Command,
        own: &str,
        batch: Option<&str>,
        in_place: Option<InPlace>,
    ) -> Option<String> {
        if command.is_reduce {
            let unpack = self.read(&command.input.replace("results.txt", "unpack.sh"));
            let parts = self.read(&command.input)?.split_whitespace().map(|pattern| {
                let directory = pattern.trim_end_matches(['*', '/']);
                let mut inside = directory.replace("/gaggle", "v");
                match self.unpacked(own, directory) {
                    Some(End::Packed { content, .. }) => return String::from_utf8(content).ok(),
                    Some(_) => inside = inside.replacen("packed", "tasks", 1),
                    None => {}
                }
                let stored = self.below(&inside).filter_map(|(path, _)| self.read(path));
                let content: String =
                    stored.chain(unpack.and_then(|script| printed(script, directory))).collect();
                Some(content).filter(|content| !content.is_empty())
            });
            return parts.collect::<Option<String>>().map(|parts| format!("{}{parts}", command.settings));
        }
        let path = command.input.replacen("v/", "/gaggle/", 1);
        let listed = batch.and_then(|part| list::tasks(part.as_bytes())).into_iter().flatten();
        let listed = listed.filter_map(|(_, task)| task.packed).find(|file| file.path == path.as_bytes());
        let listed = listed.map(|file| String::from_utf8(file.content).unwrap());
        let packed = listed.as_deref().or(batch.and_then(|script| printed(script, &path)));
        let input = match &in_place {
            Some(InPlace::Read(content)) => content,
            _ => packed.or(self.read(&command.input))?,
        };
        let serial = format!("{}{}", self.name, self.succeeded.len());
        Some(format!("{} {} {input},{serial}.", command.settings, self.read(&command.script)?))
    }

    /// What the journals of a submission say of the result that its reduce step expects in this directory.
    fn unpacked(&self, own: &str, directory: &str) -> Option<End> {
        let key = directory.strip_prefix(paths::PACKED)?.split('/').nth(1)?;
        let journals = self.below(own).filter(|(path, _)| path.ends_with(paths::JOURNAL));
        let entries = journals
            .filter_map(|(path, _)| self.read(path))
            .flat_map(|text| journal::entries(text.as_bytes()));
        let mut ends = entries.filter_map(|(_, record)| record).filter(|it| it.key == key).map(|it| it.end);
        ends.find(|end| !matches!(end, End::Failed(_)))
    }

    fn store(&mut self, command: &Command, submission: &str, output: &str) {
        let directory = format!("v/tasks/{}", command.key);
        self.remove(&directory);
        for suffix in command.suffixes {
            self.files
                .insert(format!("{directory}/output/{}{suffix}", command.name), Node::File(output.into()));
        }
        self.files.insert(format!("{directory}/done-{submission}"), Node::File(String::new()));
    }

    /// Journals may repeat a line, and have lines that were cut off.
    fn record(&mut self, batch: &str, line: &str) {
        let path = format!("{batch}.journal");
        let repeated = &line[..self.random.random_range(line.len() - 2..=line.len())];
        let journal = format!("{}\n>1,{repeated}\n>1,{line}\n", self.read(&path).unwrap_or_default());
        self.files.insert(path, Node::File(journal));
    }
}

/// The content that a script writes to this path, or below it.
fn printed<'a>(script: &'a str, path: &str) -> Option<&'a str> {
    let mut files = script.lines().filter_map(|line| line.strip_prefix("printf '")?.split_once("' > '"));
    files.find(|(_, target)| target.starts_with(path)).map(|(content, _)| content)
}
