//! Random edits, failures, interruptions and moves between clusters in memory. Whenever a run succeeds, its output must be
//! what the command gives on the present files and nothing else. No file of the user's may be lost, and no work may have
//! been done twice without a reason.

use super::memory::{Client, Cluster, Node};
use super::spec;
use crate::event::{Event, Events};
use crate::inputs::hashing::{self, Readings};
use crate::plan::{Kind, Version};
use crate::session::setting::Backend;
use crate::session::start::Gathered;
use futures::{StreamExt, stream};
use gaggle_client_base::failure::{AlreadyReported, Killed};
use gaggle_client_base::volume::walk;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

const SEEDS: u64 = 100;
const ROUNDS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Undisturbed,
    /// After so many requests.
    Interrupted(u32),
    Killed(u32),
    /// Not the end, but an edit of the first input that keeps its size and modification time.
    Forged(u32),
    /// Not the end, but an edit or the removal of the results that have arrived.
    Meddled(u32),
}

/// Takes so many milliseconds of the test's clock for each file.
fn hash<const MS: u64>(paths: Vec<PathBuf>, cache: Option<PathBuf>) -> Readings<Version> {
    let hash = |(path, cache): (PathBuf, Option<PathBuf>)| async move {
        tokio::time::sleep(Duration::from_millis(MS)).await;
        Ok((path.clone(), hashing::version(&path, cache.as_deref())?))
    };
    stream::iter(paths.into_iter().zip(std::iter::repeat(cache))).then(hash).boxed_local()
}

struct World {
    dir: tempfile::TempDir,
    random: StdRng,
    clusters: Vec<RefCell<Cluster>>,
    /// The cluster of the next run.
    at: usize,
    /// By path below `in`. The directories `a` and `b` always keep a file.
    inputs: BTreeMap<String, String>,
    /// The content of `data:z`, if that is an input.
    in_volume: Option<String>,
    /// Set if runs may read in place: whether the next one does.
    in_place: Option<bool>,
    /// Set if each input has a directory as its companion, and the run a reference: the versions of both.
    extras: Option<[u32; 2]>,
    script: u32,
    image: u32,
    variable: u32,
    values: &'static [&'static str],
    program: &'static str,
    reduce: &'static str,
    /// For each cluster, how many tasks had succeeded when one last had a reason to run again.
    excused: Vec<usize>,
    /// What the user has written into `out`, and not deleted.
    written: RefCell<Vec<String>>,
    log: Arc<Mutex<Vec<String>>>,
}

impl World {
    fn new(kinds: &[Kind], seed: u64) -> Self {
        let cluster =
            |(kind, name): (&Kind, &str)| Cluster::new(*kind, name, StdRng::seed_from_u64(seed)).into();
        let mut world = Self {
            dir: tempfile::tempdir().unwrap(),
            random: StdRng::seed_from_u64(seed),
            clusters: kinds.iter().zip(["x", "y", "z"]).map(cluster).collect(),
            at: 0,
            inputs: BTreeMap::new(),
            in_volume: None,
            in_place: None,
            extras: (seed % 3 == 1).then_some([0; 2]),
            script: 0,
            image: 0,
            variable: 0,
            values: &["1"],
            program: ["one", "two"][seed as usize % 2],
            reduce: "cat",
            excused: vec![0; kinds.len()],
            written: RefCell::default(),
            log: Arc::default(),
        };
        ["a/x", "b/x"].into_iter().for_each(|path| world.set_input(path, "same"));
        world.write("secret", "secret");
        if seed.is_multiple_of(5) {
            world.set_in_volume();
        }
        world
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    fn write(&self, path: &str, content: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), content).unwrap();
    }

    /// Changes an input. It gets another inode, since the kernel's clock may not have moved since its last change.
    fn replace(&self, path: &str, content: &str) {
        let path = format!("in/{path}");
        let old = self.path(&path).metadata().and_then(|file| file.modified());
        let aside = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        _ = fs::rename(self.path(&path), aside.join("old"));
        self.write(&path, content);
        if let (Ok(modified), Some(true)) = (old, self.in_place) {
            fs::File::open(self.path(&path)).unwrap().set_modified(modified).unwrap();
        }
    }

    fn note(&self, line: String) {
        self.log.lock().unwrap().push(line);
    }

    fn set_input(&mut self, path: &str, content: &str) {
        self.replace(path, content);
        self.inputs.insert(path.into(), content.into());
    }

    fn set_in_volume(&mut self) {
        let content = self.random.random::<u64>().to_string();
        for cluster in &self.clusters {
            cluster.borrow_mut().files.insert("data/z".into(), Node::File(content.clone()));
        }
        self.in_volume = Some(content);
    }

    fn count(&self) -> usize {
        self.clusters.iter().map(|cluster| cluster.borrow().succeeded.len()).sum()
    }

    /// Lets all submissions end, and allows each task to run once more.
    fn excuse(&mut self) {
        let cluster = &mut *self.clusters[self.at].borrow_mut();
        while cluster.is_busy() {
            cluster.step();
        }
        self.excused[self.at] = cluster.succeeded.len();
    }

    async fn edit(&mut self) {
        let number = self.random.random_range(0..1000);
        let inputs = Vec::from_iter(self.inputs.clone());
        let (path, content) = inputs.choose(&mut self.random).unwrap();
        let edit = self.random.random_range(0..if self.in_place.is_some() { 29 } else { 24 });
        self.note(format!("edit {edit} with {number} and {path}"));
        match edit {
            // A large input is uploaded even for a batch.
            0 => self.set_input(path, &(number % 2).to_string().repeat(if number < 500 { 1 } else { 5000 })),
            1 => {
                self.inputs.remove(path);
                fs::remove_file(self.path("in").join(path)).unwrap();
                self.set_input(&format!("{}/name{number}", &path[..1]), content);
            }
            2 => {
                self.set_input(path, &inputs[0].1);
                self.set_input(&inputs[0].0, content);
            }
            3 => self.set_input("a/copy", content),
            4 => match &mut self.extras {
                Some(versions) if number < 800 => versions[number % 2] += 1,
                _ => self.script ^= 1,
            },
            5 => self.image ^= 1,
            6 => self.variable ^= 1,
            7 => self.values = if self.values.len() == 1 { &["2", "1"] } else { &["1"] },
            8 => self.reduce = if self.reduce == "cat" { "sort" } else { "cat" },
            9 => self.edit_results(),
            10 => self.remove_output(),
            11 => self.damage(number),
            12 if self.in_volume.is_some() => self.set_in_volume(),
            12 | 13 if self.in_place != Some(true) => {
                self.variable += 2;
                self.disturb("--detach").await;
            }
            14 => {
                self.excuse();
                self.disturb("--force").await;
            }
            15 => {
                self.variable += 2;
                self.clusters[self.at].borrow_mut().faults = 0.3;
                self.run(if number < 500 { "--max-fails 1" } else { "" }, End::Undisturbed).await;
                self.clusters[self.at].borrow_mut().faults = 0.0;
            }
            18 => self.program = if self.program == "one" { "two" } else { "one" },
            19 => {
                self.variable += 2;
                self.run("--first 1", End::Undisturbed).await;
            }
            20 | 21 => {
                self.variable += 2;
                self.run("", End::Meddled(number as u32 / 8)).await;
            }
            22 => self.write_own(&self.path("out/notes")),
            23 if inputs.iter().filter(|(other, _)| other[..1] == path[..1]).count() > 1 => {
                self.inputs.remove(path);
                fs::remove_file(self.path("in").join(path)).unwrap();
            }
            24 => self.in_place = self.in_place.map(|in_place| !in_place),
            25..=28 if self.in_place == Some(true) => {
                self.variable += 2;
                self.run("", End::Forged(number as u32 / 8)).await;
            }
            _ => {
                self.variable += 2;
                self.disturb("").await;
            }
        }
    }

    /// The files in `out`, with or without those in its hidden directories.
    fn listed(&self, with_hidden: bool) -> BTreeSet<String> {
        let files = walk(&self.path("out")).into_iter().flatten().filter(|file| file.metadata.is_file());
        let paths = files.map(|file| file.relative.to_str().unwrap().to_owned());
        paths.filter(|path| with_hidden || !path.starts_with('.') && !path.contains("/.")).collect()
    }

    fn write_own(&self, path: &Path) {
        let written = &mut *self.written.borrow_mut();
        let old = fs::read_to_string(path).unwrap_or_default();
        let new = format!("the user's {}", self.log.lock().unwrap().len() * 100 + written.len());
        written.retain(|text| *text != old);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, &new).unwrap();
        written.push(new);
    }

    /// Overwrites the first and the last.
    fn edit_results(&self) {
        let mut files = self.listed(false);
        [files.pop_first(), files.pop_last()]
            .iter()
            .flatten()
            .for_each(|path| self.write_own(&self.path("out").join(path)));
    }

    fn remove_output(&self) {
        _ = fs::remove_dir_all(self.path("out"));
        self.written.take();
    }

    /// Changes or removes a file of a sealed result.
    fn damage(&mut self, number: usize) {
        self.excuse();
        let cluster = &mut *self.clusters[self.at].borrow_mut();
        let seals = cluster.below("v/tasks").filter(|(_, node)| matches!(node, Node::Link(_)));
        let sealed = seals.flat_map(|(seal, _)| cluster.below(seal.rsplit_once('/').unwrap().0));
        let files: Vec<_> = sealed.map(|(path, _)| path.clone()).collect();
        let Some(path) = files.choose(&mut self.random) else { return };
        match number < 500 {
            true => drop(cluster.files.insert(path.clone(), Node::File("forged".into()))),
            false => cluster.remove(path),
        }
    }

    async fn disturb(&mut self, options: &str) {
        let after = self.random.random_range(0..120);
        let end = if self.random.random() { End::Interrupted(after) } else { End::Killed(after) };
        self.run(options, end).await;
    }

    /// Brings the companions and the reference to their versions. Returns the options that name them.
    fn write_extras(&self) -> &'static str {
        let Some([companion, reference]) = self.extras else { return "" };
        let inner = [(1, "c".into()), (2, companion.to_string())];
        let companions = self
            .inputs
            .keys()
            .flat_map(|path| inner.clone().map(|(name, text)| (format!("{path}.i/{name}"), text)));
        for (path, content) in companions.chain([("reference".into(), format!("r{reference} "))]) {
            if fs::read_to_string(self.path("in").join(&path)).ok().as_ref() != Some(&content) {
                self.replace(&path, &content);
            }
        }
        for cluster in &self.clusters {
            cluster
                .borrow_mut()
                .files
                .extend(inner.clone().map(|(name, text)| (format!("data/z.i/{name}"), Node::File(text))));
        }
        "--companion .i --reference @/in/reference"
    }

    /// Returns whether it has succeeded, and then checks its output.
    async fn run(&mut self, options: &str, end: End) -> bool {
        self.write("script", &self.script.to_string());
        let files = self.inputs.keys().map(|path| format!("@/in/{path} "));
        let files: String = files.chain(self.in_volume.iter().map(|_| "data:z".into())).collect();
        let batch = ["", "", "--batch 2", "--batch auto"].choose(&mut self.random).unwrap();
        let in_place = if self.in_place == Some(true) { "--in-place" } else { "" };
        let extras = self.write_extras();
        let hasher = if self.random.random() { hash::<0> } else { hash::<900> };
        let Self { variable, reduce, program, .. } = self;
        let values = self.values.join(",");
        let line = format!(
            "{files} {options} {in_place} {extras} {batch} -e V={variable} --param p={values} --reduce {reduce}{{inputs}} -o @/out --volume v \
             --include @/script --secret @/secret -- {program} {{input}} {{output}} {{p}}"
        );
        self.note(format!("run on {}, {end:?}: {line}", self.at));
        let mut spec = spec(&line.replace('@', self.dir.path().to_str().unwrap()));
        spec.host.cache = Some(self.path("cache"));
        let log = self.log.clone();
        let events = &Events(Arc::new(move |event| {
            if let Event::Output(line) | Event::Note(line) | Event::Warning(line) = event {
                log.lock().unwrap().push(format!("    {line}"));
            }
        }));
        let cluster = &self.clusters[self.at];
        let client = &Client {
            cluster,
            spec: &spec,
            image: &self.image.to_string(),
            capacity: *[2, 100].choose(&mut self.random).unwrap(),
            countdown: Cell::new(match end {
                End::Interrupted(at) | End::Killed(at) | End::Forged(at) | End::Meddled(at) => Some(at),
                End::Undisturbed => None,
            }),
            alarm: Notify::new(),
        };
        cluster.borrow_mut().is_locked = false;
        let secrets = cluster.borrow().secrets.clone();
        let running = async {
            let mut gathered = Gathered::read(&spec, Ok(client), events).await?;
            gathered.hasher = hasher;
            let head_start_bytes = (cluster.borrow().kind == Kind::Workflow).then_some(0);
            let backend = Backend { store: client, runner: client, namespace: client, head_start_bytes };
            let interrupt = async || match end {
                End::Interrupted(_) => client.alarm.notified().await,
                _ => std::future::pending().await,
            };
            gathered.run(backend, interrupt).await
        };
        let (first, content) = self.inputs.first_key_value().unwrap();
        let forged = content.replace(|_| true, if content.starts_with('f') { "g" } else { "f" });
        let is_forged = Cell::new(false);
        let forging = async {
            client.alarm.notified().await;
            self.replace(first, &forged);
            is_forged.set(true);
            std::future::pending().await
        };
        let meddling = async {
            client.alarm.notified().await;
            if matches!(end, End::Meddled(at) if at % 2 == 0) {
                self.edit_results()
            } else {
                self.remove_output()
            }
            std::future::pending().await
        };
        let ended = tokio::select! {
            biased;
            never = meddling, if matches!(end, End::Meddled(_)) => never,
            never = forging, if matches!(end, End::Forged(_)) => never,
            () = client.alarm.notified(), if matches!(end, End::Killed(_)) => return false,
            ended = running => ended,
        };
        assert!(!cluster.borrow().is_locked, "the lock is still held");
        let kept: HashSet<_> = self.listed(true).iter().map(|path| self.read(path)).collect();
        assert!(self.written.borrow().iter().all(|text| kept.contains(text)), "a file of the user's is lost");
        if let Err(error) = &ended {
            assert!(error.is::<Killed>() || error.is::<AlreadyReported>(), "{error:#}");
            if error.is::<AlreadyReported>() && !is_forged.get() {
                self.check_present();
            }
        } else if options == "--first 1" {
            assert!(!self.check_present().is_empty());
        } else if options != "--detach" && !is_forged.get() {
            assert!(cluster.borrow().secrets.is_subset(&secrets), "a Secret is left");
            let has_source = |files: &std::rc::Weak<_>| files.strong_count() > 0;
            assert!(!cluster.borrow().served.values().any(has_source), "files are still served");
            self.check_output();
        }
        if is_forged.get() {
            self.inputs.insert(first.clone(), forged);
        }
        ended.is_ok()
    }

    /// Each file below `out` and how it begins, in the order of the tasks.
    fn expected(&self) -> Vec<(String, String)> {
        let Self { image, variable, script, .. } = self;
        let suffixes: &[_] = if self.program == "two" { &[".a", ".b"] } else { &[""] };
        let extras = self
            .extras
            .map(|[companion, reference]| format!("c{companion}r{reference} "))
            .unwrap_or_default();
        let mut expected = Vec::new();
        for (path, content) in
            self.inputs.clone().into_iter().chain(self.in_volume.clone().map(|it| ("z".into(), it)))
        {
            for value in self.values {
                let output = format!("{extras}{image} {variable} {value} {script} {content},");
                expected.extend(
                    suffixes.iter().map(|suffix| (format!("{path}_p-{value}{suffix}"), output.clone())),
                );
            }
        }
        expected
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path("out").join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Every visible file but the user's notes must be a result of the present command. Returns them.
    fn check_present(&self) -> BTreeSet<String> {
        let expected = BTreeMap::from_iter(self.expected());
        let mut present = self.listed(false);
        // Results for another value stay while they are right.
        present.retain(|path| path != "notes" && (self.values.len() == 2 || !path.contains("_p-2")));
        for path in present.iter().filter(|path| *path != "reduced") {
            let found = self.read(path);
            assert!(
                expected.get(path).is_some_and(|expected| found.starts_with(expected)),
                "{path} is outdated: {found:.60}"
            );
        }
        assert!(!present.contains("reduced") || present.len() == expected.len() + 1, "reduced is outdated");
        present
    }

    fn check_output(&self) {
        self.check_present();
        let mut all = format!("{}inputs", self.reduce);
        for (path, expected) in self.expected() {
            let found = self.read(&path);
            assert!(found.starts_with(&expected), "{path} has {found:.60}, not {expected:.60}");
            all += &found;
        }
        assert!(self.read("reduced") == all, "the reduced result is not that of the files beside it");
    }

    async fn play(&mut self) {
        for _ in 0..ROUNDS {
            for _ in 0..self.random.random_range(1..=3) {
                self.edit().await;
                self.at = self.random.random_range(0..self.clusters.len());
            }
            // A run reports it if a submission that it has followed ends badly.
            let mut attempts = 0..3;
            while !self.run("", End::Undisturbed).await {
                assert!(attempts.next().is_some(), "repeating the command does not finish the run");
            }
            for (cluster, excused) in self.clusters.iter().zip(&self.excused) {
                let keys = &cluster.borrow().succeeded[*excused..];
                let is_distinct = keys.iter().collect::<HashSet<_>>().len() == keys.len();
                assert!(is_distinct, "a finished task ran again");
            }
        }
        self.finish().await;
    }

    /// `--force` replaces every result, and after that no cluster has anything to do.
    async fn finish(&mut self) {
        for at in (0..self.clusters.len()).chain([self.at]) {
            self.at = at;
            self.excuse();
        }
        let outputs =
            |world: &Self| Vec::from_iter(world.expected().iter().map(|(path, _)| world.read(path)));
        let before = outputs(self);
        assert!(self.run("--force", End::Undisturbed).await);
        let after = outputs(self);
        assert!(before.iter().zip(&after).all(|(before, after)| before != after), "--force kept a result");
        let count = self.count();
        self.at = (self.at + 1) % self.clusters.len();
        assert!(self.run("", End::Undisturbed).await);
        assert_eq!((self.count(), outputs(self)), (count, after), "a finished run did more work");
    }
}

/// Prints what has happened if a seed fails.
impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log.lock().unwrap().join("\n"));
        }
    }
}

/// Returns how many runs had a head start.
async fn play(kinds: &[Kind]) -> usize {
    let mut count = 0;
    for seed in 0..SEEDS {
        let mut world = World::new(kinds, seed);
        world.note(format!("seed {seed}"));
        world.play().await;
        count +=
            world.log.lock().unwrap().iter().filter(|line| line.contains("starting the first tasks")).count();
    }
    count
}

#[tokio::test(start_paused = true)]
async fn on_gaggle_every_history_ends_as_a_run_from_nothing() {
    assert!(play(&[Kind::Workflow]).await > SEEDS as usize);
}

#[tokio::test(start_paused = true)]
async fn in_place_every_history_ends_as_a_run_from_nothing() {
    for seed in 0..SEEDS {
        let mut world = World::new(&[Kind::Workflow], seed);
        world.in_place = Some(true);
        world.note(format!("seed {seed}"));
        world.play().await;
    }
}

#[tokio::test(start_paused = true)]
async fn on_kubernetes_every_history_ends_as_a_run_from_nothing() {
    play(&[Kind::Job]).await;
}

#[tokio::test(start_paused = true)]
async fn with_moves_every_history_ends_as_a_run_from_nothing() {
    play(&[Kind::Workflow, Kind::Job, Kind::Job]).await;
}
