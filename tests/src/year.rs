//! A lab's year of `gaggle map` on small disks, with a calendar that runs fast.
//!
//! Three users analyse a dataset that grows by a file for each run. They edit their scripts, some of which fail, and two of
//! the three nodes are off in turn. The first node stays on, so that no restart hides a growth of its memory.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Image, Up};
use gaggle_lab::seed::Seed;
use std::time::{Duration, Instant};

/// The nodes that [`run`] needs.
pub const NODES: usize = 3;
/// The size of each node's disk.
pub(crate) const DISK_MEGABYTES: u64 = 300;
const USERS: usize = 3;
const INPUT_BYTES: usize = 2_500_000;
const RESULT_BYTES: usize = 100_000;
/// The newest files, which an ordinary run reads.
const RECENT_FILES: usize = 8;
/// One run in so many reads the whole dataset.
const WHOLE_EVERY: usize = 50;
/// A node goes off before one run in so many, and stays off for [`OFF_FOR`] runs.
const OFF_EVERY: usize = 13;
const OFF_FOR: usize = 3;
const EDIT_PERCENT: usize = 60;
const BUG_PERCENT: usize = 10;
/// The pruning rule, and the week for which a Workflow is kept, in runs.
const RESULTS_KEPT_FOR: u32 = 25;
const WORKFLOWS_KEPT_FOR: u32 = 6;
/// The least that the daemon accepts without a warning. On this calendar it is days.
const GRACE_SECONDS: u32 = 20;
const RUN_WITHIN: Duration = Duration::from_secs(600);
/// Of a later median to an earlier one, for a level.
const MAX_GROWTH: f64 = 1.15;

/// What is measured after each run.
pub const MEASURES: [&str; 8] = [
    "Dataset, MB",
    "Documents and usage totals on node 1, MB",
    "Fullest disk, MB",
    "Files and pieces",
    "The rest of node 1's data directory, MB",
    "Docker's directory on node 1, MB",
    "Containers, volumes, images and networks on node 1",
    "Daemon's memory on node 1, MiB",
];

/// The first measures must grow. Documents and totals expire by the real calendar, so their growth has a bound instead.
const GROWING: usize = 2;
const MAX_DOCUMENT_MB_PER_RUN: f64 = 0.03;

/// The [`MEASURES`] after one run.
pub type Sample = [f64; MEASURES.len()];

struct Lab<'a> {
    bench: &'a Bench,
    up: Up,
    /// Between the starts of two runs, unless a run takes longer.
    pace: Duration,
    seed: Seed,
    /// Each user's kubeconfig, and the version of their script.
    users: Vec<(String, usize)>,
}

/// Fails if a run fails whose script has no bug, or if a bug is not the only failure of its run.
pub fn run(bench: &Bench, runs: usize, pace: Duration) -> Result<Vec<Sample>> {
    let mut lab = Lab::start(bench, pace)?;
    let mut samples = Vec::new();
    for number in 1..=runs {
        let began = Instant::now();
        let visitor = bench.desktop(2 + number / OFF_EVERY % 2);
        if number % OFF_EVERY == OFF_FOR && !visitor.is_on() {
            visitor.on()?;
            visitor.start_daemon(&lab.up)?;
        }
        let leaving = (number % OFF_EVERY == 0).then_some(visitor);
        lab.analyse(number, leaving).with_context(|| format!("run {number}"))?;
        let sample = lab.sample(number)?;
        println!("run {number}, {:.1} s: {sample:.1?}", began.elapsed().as_secs_f64());
        samples.push(sample);
        std::thread::sleep(pace.saturating_sub(began.elapsed()));
    }
    Ok(samples)
}

/// Returns a table of the medians of each quarter. Fails if a measure that should be level still grows in the last.
pub fn check_level(samples: &[Sample]) -> Result<String> {
    let median = |quarter: usize, measure: usize| {
        let part = &samples[samples.len() * quarter / 4..samples.len() * (quarter + 1) / 4];
        crate::figures::median(&Vec::from_iter(part.iter().map(|sample| sample[measure])))
    };
    let medians = |measure| [0, 1, 2, 3].map(|quarter| median(quarter, measure));
    let lines =
        MEASURES.iter().enumerate().map(|(measure, name)| format!("{name}: {:.1?}\n", medians(measure)));
    let table: String = lines.collect();
    let grows =
        |measure: &usize| median(3, *measure) > MAX_GROWTH * median(1, *measure).max(median(2, *measure));
    let growing: Vec<_> = (GROWING..MEASURES.len()).filter(grows).map(|measure| MEASURES[measure]).collect();
    ensure!(growing.is_empty(), "{growing:?} do not level off; the medians of each quarter:\n{table}");
    let documents = (median(3, 1) - median(1, 1)) / (samples.len() / 2) as f64;
    ensure!(
        documents <= MAX_DOCUMENT_MB_PER_RUN,
        "the documents grow by {documents} MB for each run:\n{table}"
    );
    Ok(table)
}

fn numbers(node: &Desktop, line: &str) -> Result<Vec<f64>> {
    Ok(node.exec(line)?.ok()?.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
}

impl<'a> Lab<'a> {
    fn start(bench: &'a Bench, pace: Duration) -> Result<Self> {
        let environment = vec![("GAGGLE_STORAGE_GRACE".into(), GRACE_SECONDS.to_string())];
        let up = Up { environment, ..Up::default() };
        let busybox = bench.image(&Image::busybox())?;
        bench.each(|node| node.load(&busybox).and_then(|()| node.own_disk(DISK_MEGABYTES)))?;
        bench.up_with(&Vec::from_iter(1..=NODES), &up)?;
        let mut lab = Self { bench, up, pace, seed: Seed::new(1), users: Vec::new() };
        let data = lab.home().data_dir();
        let accounts = lab.shell(&format!(
            "mkdir data; gaggle --data-dir '{}' invite --users {USERS} --output accounts > /dev/null; ls accounts/*",
            data.display()
        ))?;
        for account in accounts.lines() {
            let kept = (pace * RESULTS_KEPT_FOR).as_secs();
            let gaggle = format!("gaggle --kubeconfig {account}");
            lab.shell(&format!("{gaggle} volume create gaggle-map; {gaggle} volume results --keep {kept}s"))?;
            lab.users.push((account.into(), 0));
        }
        Ok(lab)
    }

    fn home(&self) -> &'a Desktop {
        self.bench.desktop(1)
    }

    fn shell(&self, line: &str) -> Result<String> {
        self.home().exec(&format!("set -e; cd ~; {line}"))?.ok()
    }

    /// `leaving` is switched off during the run, by its owner or by a power cut.
    fn analyse(&mut self, number: usize, leaving: Option<&Desktop>) -> Result<()> {
        self.shell(&format!("head -c {INPUT_BYTES} /dev/urandom > data/{number:04}"))?;
        let user = self.seed.below(USERS);
        self.users[user].1 += usize::from(self.seed.percent(EDIT_PERCENT));
        let (account, version) = self.users[user].clone();
        let has_bug = self.seed.percent(BUG_PERCENT);
        let inputs = match number.is_multiple_of(WHOLE_EVERY) {
            true => "data/*".to_owned(),
            false => format!("$(ls data/* | tail -n {RECENT_FILES})"),
        };
        let bug =
            if has_bug { format!("; [ $(basename $0) != {number:04} ] || exit 7") } else { String::new() };
        let script = format!("(echo {user} {version}; md5sum < $0; head -c {RESULT_BYTES} $0) > $1{bug}");
        let map = self.home().start(&format!(
            "cd ~; gaggle --kubeconfig {account} map --image busybox --relative-to data -o out-{user} {inputs} \
             -- sh -c '{script}' {{input}} {{output}}"
        ))?;
        if let Some(node) = leaving {
            std::thread::sleep(Duration::from_millis(self.seed.below(2000) as u64));
            if self.seed.percent(50) {
                node.stop_daemon()?;
            }
            node.power_cut()?;
        }
        let outcome = map.wait(RUN_WITHIN)?.context("it did not end")?;
        let said = format!("{}{}", outcome.stdout, outcome.stderr);
        ensure!(outcome.success() != has_bug && (!has_bug || said.contains(" 1 failed")), "{outcome}");
        if !has_bug {
            let right = format!("echo {user} {version}; md5sum < data/{number:04}");
            let [found, right] =
                [format!("head -n 2 out-{user}/{number:04}"), right].map(|line| self.shell(&line));
            ensure!(found? == right?, "the result is wrong");
        }
        self.let_time_pass(user)
    }

    /// Puts the week of Workflows, and the hour of Events, on the fast calendar.
    fn let_time_pass(&self, user: usize) -> Result<()> {
        let admin = self.home().data_dir().join("admin.kubeconfig");
        let namespace = format!("attendee-{:02}", user + 1);
        let seconds = (self.pace * WORKFLOWS_KEPT_FOR).as_secs();
        let kubectl = format!("kubectl --kubeconfig '{}' -n {namespace}", admin.display());
        self.shell(&format!("{kubectl} delete --raw /api/v1/namespaces/{namespace}/events"))?;
        let patch = format!(
            r#"{{"metadata": {{"labels": {{"fast": "true"}}}}, "spec": {{"ttlStrategy": {{"secondsAfterCompletion": {seconds}}}}}}}"#
        );
        let each = format!("{kubectl} patch --type merge -p '{patch}' $name");
        self.shell(&format!("for name in $({kubectl} get workflows -l '!fast' -o name); do {each}; done"))
            .map(drop)
    }

    fn sample(&self, files: usize) -> Result<Sample> {
        let mut fullest: f64 = 0.0;
        for node in self.bench.desktops().iter().filter(|node| node.is_on()) {
            let used =
                numbers(node, &format!("df -B1 --output=used '{}' | tail -n 1", node.data_dir().display()))?;
            fullest = fullest.max(used[0]);
        }
        let home = self.home();
        let fullness = &home.fetch("/gaggle/v1/storage")?["fullness"];
        let records: f64 = ["files", "pieces"].iter().filter_map(|it| fullness[it]["used"].as_f64()).sum();
        // Files come and go meanwhile.
        let size = |options: String| numbers(home, &format!("du -sxB1 {options} 2> /dev/null | cut -f1"));
        let data = home.data_dir();
        let data = data.display();
        let documents = size(format!("'{data}/intent.redb' '{data}/pods/usage'"))?.iter().sum();
        let elsewhere =
            ["pieces", "cache", "packs", "intent.redb", "usage"].map(|name| format!("--exclude={name}"));
        let state = size(format!("{} '{data}'", elsewhere.join(" ")))?;
        let docker = size(format!("'{}/docker'", home.dir().display()))?;
        let objects = numbers(
            home,
            "for kind in 'ps -a' 'volume ls' images 'network ls'; do docker $kind -q; done | wc -l",
        )?;
        let [dataset, documents, fullest, state, docker] =
            [(files * INPUT_BYTES) as f64, documents, fullest, state[0], docker[0]].map(|it| it / 1e6);
        Ok([dataset, documents, fullest, records, state, docker, objects[0], home.resident_mib()?])
    }
}
