//! The queue's rules, and a seeded simulation of workers under elections, lost messages and lost pods.

use super::*;
use gaggle_worker::facts::Facts;
use gaggle_worker::journal::{Cause, Failure};
use gaggle_workflow::pool::{Demand, MAX_FAILS_REACHED};
use gaggle_workflow::sizing::Sizes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

fn seconds(count: f64) -> Duration {
    Duration::from_secs_f64(count)
}

fn nodes(names: &str) -> BTreeSet<Node> {
    names.matches(char::is_alphabetic).map(Node::from).collect()
}

fn ready(names: &str) -> Surroundings {
    Surroundings { ready: nodes(names), ..Surroundings::default() }
}

/// A task's key and offset are its position. Each word names the holders of a task's input of 4 MB.
fn loaded(tasks: &str, retries: u32) -> Queue {
    let mut queue = Queue::new(&TaskList { parts: 1, retries, ..TaskList::default() });
    let listed = tasks.split_whitespace().zip(0..).map(|(holders, offset): (_, u32)| {
        let home = Home { holders: Vec::from_iter(nodes(holders)), reader: None, bytes: 4_000_000 };
        Listed { key: offset.to_string(), offset, home }
    });
    queue.add_part(0, listed.collect());
    queue
}

/// With a worker on each of the ready nodes `a` and `b`, named like it.
fn opened(tasks: &str, retries: u32) -> Queue {
    let mut queue = loaded(tasks, retries);
    queue.open();
    queue.review(ready("ab"), Duration::ZERO);
    nodes("ab").iter().for_each(|node| queue.add_worker(node, node, node.clone(), BTreeSet::new(), u64::MAX));
    queue
}

fn end_of(lease: Lease, has_succeeded: bool) -> Ended {
    Ended { lease, failure: (!has_succeeded).then_some(Cause::Exit(1)), peak_bytes: None }
}

/// Reports these attempts, holds nothing else, and returns the next lease.
fn ask(queue: &mut Queue, worker: &str, ended: &[(Lease, bool)], now: f64) -> Option<Lease> {
    let ended = ended.iter().map(|&(lease, has_succeeded)| end_of(lease, has_succeeded)).collect();
    queue.hear(&worker.into(), &Ask { ended, ..Ask::default() }, seconds(now));
    queue.lease(&worker.into(), seconds(now)).pop()
}

fn running(lease: Lease, age: f64) -> Ask {
    let running = Some(Begun { lease, micros: seconds(age).as_micros() as u64 });
    Ask { holding: vec![lease], running, ..Ask::default() }
}

#[test]
fn a_worker_takes_local_tasks_first_and_those_on_nodes_that_are_off_last() {
    let mut queue = opened("c b - a", 0);
    let mut order = Vec::new();
    let mut last = None;
    for now in [0.0, 0.0, 0.0, 0.9, 1.0, 1.0] {
        last = ask(&mut queue, "a", &Vec::from_iter(last.map(|lease| (lease, true))), now);
        order.push(last.map(|lease| lease.offset));
    }
    assert_eq!(order, [Some(3), Some(2), None, None, Some(1), Some(0)]);
}

#[test]
fn a_retry_waits_ever_longer_and_goes_to_another_node() {
    let mut queue = opened("-", 2);
    let first = ask(&mut queue, "a", &[], 0.0).unwrap();
    assert_eq!(ask(&mut queue, "a", &[(first, false)], 0.0), None);
    assert_eq!(ask(&mut queue, "b", &[], 1.9), None);
    assert_eq!(ask(&mut queue, "a", &[], 2.0), None);
    assert_eq!(queue.review(ready("ab"), seconds(2.0)).avoided, ["a"]);
    let second = ask(&mut queue, "b", &[], 2.0).unwrap();
    assert_eq!(ask(&mut queue, "b", &[(second, false)], 2.0), None);
    assert_eq!(ask(&mut queue, "a", &[], 7.9), None);
    let third = ask(&mut queue, "a", &[], 8.0).expect("it has failed on all nodes");
    assert_eq!((third.attempt, queue.report()), (2, None));
    ask(&mut queue, "a", &[(third, false)], 8.0);
    queue.review(ready("ab"), seconds(8.0));
    assert_eq!(queue.report().unwrap().error.unwrap(), "1 of 1 tasks failed");
}

#[test]
fn a_node_that_only_fails_pauses_until_another_has_tried() {
    for (does_other_fail, resumes) in [(false, 4.0), (true, 1.0)] {
        let mut queue = opened(&"- ".repeat(9), 0);
        let mut last = ask(&mut queue, "a", &[], 0.0);
        for _ in 0..3 {
            assert_eq!(queue.lease(&"a".into(), Duration::ZERO), [], "one at a time");
            last = ask(&mut queue, "a", &[(last.unwrap(), false)], 0.0);
        }
        let demand = queue.review(ready("ab"), Duration::ZERO);
        assert_eq!((last, demand.workers, demand.avoided), (None, 3, vec!["a".into()]));
        let other = ask(&mut queue, "b", &[], 0.5).unwrap();
        assert_eq!(ask(&mut queue, "a", &[], 0.5), None);
        ask(&mut queue, "b", &[(other, !does_other_fail)], 1.0);
        assert_eq!(
            [1.0, 4.0].into_iter().find(|now| ask(&mut queue, "a", &[], *now).is_some()),
            Some(resumes)
        );
    }
}

#[test]
fn short_tasks_get_long_leases_and_few_workers_and_long_ones_a_worker_each() {
    let mut queue = opened(&"- ".repeat(1000), 0);
    let worker = &Uid::from("a");
    queue.trials.note_success(worker);
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 2);
    queue.hear(worker, &Ask { finished: 1, finished_micros: 200_000, ..Ask::default() }, Duration::ZERO);
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 2, "a first task says nothing");
    queue.hear(worker, &Ask { finished: 10, finished_micros: 40_000, ..Ask::default() }, Duration::ZERO);
    let holding = queue.lease(worker, Duration::ZERO);
    assert_eq!((holding.len(), queue.review(ready("ab"), Duration::ZERO).workers), (25, 2));
    queue.add_worker(&"c".into(), "c", "a".into(), BTreeSet::new(), u64::MAX);
    queue.hear(&"c".into(), &Ask { finished: 10, finished_micros: 40_000, ..Ask::default() }, Duration::ZERO);
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 3, "two warm workers allow up to four");
    let slow = running(holding[0], 5.0);
    queue.hear(worker, &slow, seconds(5.0));
    assert_eq!(queue.review(ready("ab"), seconds(5.0)).workers, 1000);
    assert_eq!(queue.lease(&"b".into(), seconds(5.0))[0], holding[1], "what was given back comes first");
}

#[test]
fn large_inputs_get_more_workers_until_their_tasks_turn_out_short() {
    let mut queue = opened(&"- ".repeat(100), 0);
    queue.tasks.list.input_bytes = 1 << 30;
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 8);
    queue.hear(&"a".into(), &Ask { finished: 2, finished_micros: 5000, ..Ask::default() }, Duration::ZERO);
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 2);
}

#[test]
fn short_tasks_that_use_their_container_up_get_a_worker_each() {
    let mut queue = opened(&"- ".repeat(100), 0);
    queue.hear(&"a".into(), &Ask { finished: 1, finished_micros: 5000, ..Ask::default() }, Duration::ZERO);
    queue.remove_worker(&"a".into(), Exit::Blameless, Duration::ZERO);
    assert_eq!(queue.review(ready("ab"), Duration::ZERO).workers, 100);
}

#[test]
fn workers_are_dismissed_when_idle_misplaced_suspended_or_outranked() {
    let is_dismissed = |surroundings: Surroundings, now| {
        let mut queue = opened("-", 0);
        ask(&mut queue, "a", &[], 0.0).unwrap();
        ask(&mut queue, "b", &[], 0.0);
        queue.review(surroundings, seconds(now));
        ["a", "b"].map(|worker| queue.is_dismissed(&worker.into()))
    };
    let rival = |age| Surroundings { rival_age: Some(seconds(age)), ..ready("ab") };
    assert_eq!(is_dismissed(rival(0.0), 1.0), [false, false]);
    assert_eq!(is_dismissed(rival(0.0), 4.0), [true, true]);
    assert_eq!(is_dismissed(rival(600.0), 4.0), [false, true]);
    let rationed = || Surroundings { has_quota: true, ..ready("ab") };
    assert_eq!([9.0, 11.0].map(|now| is_dismissed(rationed(), now)[0]), [false, true]);
    assert_eq!(is_dismissed(Surroundings { avoided: nodes("a"), ..ready("ab") }, 0.0), [true, false]);
    assert_eq!(is_dismissed(Surroundings { is_suspended: true, ..ready("ab") }, 0.0), [true, true]);
}

#[test]
fn workers_that_cannot_start_avoid_their_node_and_finally_end_the_run() {
    let mut queue = loaded("-", 0);
    queue.open();
    for count in 1..=6 {
        assert_eq!(queue.report(), None);
        queue.add_worker(&"w".into(), "w", "a".into(), BTreeSet::new(), u64::MAX);
        queue.remove_worker(&"w".into(), Exit::Failed("exec format error".into()), Duration::ZERO);
        assert_eq!(queue.review(ready("ab"), Duration::ZERO).avoided.is_empty(), count == 1);
    }
    assert_eq!(queue.report().unwrap().error.unwrap(), "a worker failed: exec format error");
}

#[test]
fn a_worker_that_was_not_heard_in_time_loses_its_task_to_the_one_that_has_it_now() {
    let mut queue = opened("-", 0);
    let lease = ask(&mut queue, "b", &[], 0.0).unwrap();
    let late = Ask { holding: vec![lease], ..Ask::default() };
    assert_eq!(queue.hear(&"a".into(), &late, seconds(1.0)), [lease]);
    assert_eq!(queue.hear(&"b".into(), &late, seconds(1.0)), []);
}

#[test]
fn a_new_leader_leaves_a_long_task_to_its_silent_worker_for_half_its_time() {
    let mut old = opened("-", 0);
    let lease = ask(&mut old, "a", &[], 0.0).unwrap();
    old.hear(&"a".into(), &running(lease, 100.0), seconds(100.0));
    let [recorded] = &old.review(ready("ab"), seconds(100.0)).running[..] else { panic!("one task runs") };

    let mut new = opened("-", 0);
    new.expect(recorded);
    assert_eq!(ask(&mut new, "b", &[], 100.0), None);
    let mut abandoned =
        |now| new.review(Surroundings { silent: nodes("ab"), ..ready("") }, seconds(now)).abandoned;
    assert_eq!([100.0, 149.0, 150.0].map(|now| abandoned(now).concat()), ["", "b", "ab"]);
    assert_eq!(new.hear(&"a".into(), &running(lease, 150.0), seconds(150.0)), []);
    assert_eq!(new.review(ready("ab"), seconds(150.0)).running, std::slice::from_ref(recorded));
}

/// `a` fails three tasks, and `b` has another.
fn with_three_failures(max_fails: Option<u64>) -> (Queue, Lease) {
    let mut queue = opened("- - - - -", 0);
    queue.tasks.list.max_fails = max_fails;
    let other = ask(&mut queue, "b", &[], 0.0).unwrap();
    let mut last = ask(&mut queue, "a", &[], 0.0);
    for _ in 0..3 {
        last = ask(&mut queue, "a", &[(last.unwrap(), false)], 0.0);
    }
    (queue, other)
}

#[test]
fn what_a_faulty_node_has_failed_runs_once_more_and_is_not_counted() {
    let (mut queue, other) = with_three_failures(Some(3));
    assert_eq!(ask(&mut queue, "b", &[(other, true)], 0.0), None);
    assert_eq!(queue.report(), None);
    assert_eq!(queue.review(ready("ab"), seconds(1.0)).avoided, ["a"]);
    assert!(queue.is_dismissed(&"a".into()));
    let mut ended = Vec::new();
    let mut attempts = Vec::new();
    while let Some(lease) = ask(&mut queue, "b", &ended, 1.0) {
        ended = vec![(lease, lease.offset != 1)];
        attempts.push(lease.attempt);
    }
    queue.review(ready("ab"), seconds(10.0));
    assert_eq!(attempts, [1, 1, 1, 0]);
    assert_eq!(queue.report().unwrap().error.unwrap(), "1 of 5 tasks failed");
}

#[test]
fn max_fails_ends_the_run_and_its_running_tasks() {
    for (limit, is_reached) in [(4, false), (3, true)] {
        let (mut queue, other) = with_three_failures(Some(limit));
        queue.review(ready("ab"), seconds(1.0));
        assert_eq!(
            queue.report().and_then(|it| it.error).as_deref(),
            is_reached.then_some(MAX_FAILS_REACHED)
        );
        assert_eq!(queue.hear(&"b".into(), &running(other, 1.0), seconds(1.0)) == [other], is_reached);
    }
}

#[test]
fn the_reduce_step_gets_a_key_of_its_own_after_failures_that_are_allowed() {
    for (ends, outputs) in [("+++", "0 abcdefgh"), ("+-+", "1 abc00001"), ("-+-", "")] {
        let mut queue = opened("- - -", 0);
        (queue.tasks.list.reduce, queue.tasks.list.allow_fails) = (Some("abcdefgh".into()), 1);
        let mut last = ask(&mut queue, "a", &[], 0.0);
        for end in ends.chars() {
            last = ask(&mut queue, "a", &[(last.unwrap(), end == '+')], 0.0);
        }
        queue.review(ready("ab"), seconds(1.0));
        let report = queue.report().unwrap();
        assert_eq!(Vec::from_iter(report.outputs.parameters.into_values()).join(" "), outputs);
        assert_eq!(report.error.is_some(), ends.contains('-'));
    }
}

/// Runs 20 tasks with `--memory auto` in one worker at a time, with an election before each step if `elects`. Returns the MiB
/// of each worker with the attempts that it has made, and the failed tasks.
fn sized(needed_mib: fn(u32) -> u64, elects: bool) -> (Vec<(u64, u32)>, usize) {
    let fresh = |journal: &[Record]| {
        let mut queue = loaded(&"- ".repeat(20), 0);
        queue.tasks.list.sizes = Some(Sizes { share: 1024 << 20, most: 4096 << 20, samples: 4, known: None });
        journal.iter().for_each(|record| queue.add_record(record, &"a".into(), Duration::ZERO));
        queue.open();
        queue
    };
    let (uid, mut journal, mut workers) = (&Uid::from("w"), Vec::new(), Vec::new());
    let mut queue = fresh(&journal);
    while let Demand { workers: 1.., memory: Some(size), .. } = queue.review(ready("a"), Duration::ZERO) {
        assert!(workers.len() < 40, "{workers:?}");
        queue.add_worker(uid, uid, "a".into(), BTreeSet::new(), size);
        let count = &mut workers.push_mut((size >> 20, 0)).1;
        while let Some(lease) = ask(&mut queue, uid, &[], 0.0) {
            *count += 1;
            let needed = needed_mib(lease.offset) << 20;
            let cause = if size < 4096 << 20 { Cause::Outgrown } else { Cause::Memory };
            let failure =
                (needed > size).then_some(Failure { cause, attempt: lease.attempt, log: Vec::new() });
            let facts = Facts::parse(&format!("1,0,{},,a", needed.min(size)));
            let end = failure.map_or(End::Stored, End::Failed);
            let record =
                journal.push_mut(Record { key: lease.offset.to_string(), took: Duration::ZERO, end, facts });
            queue.add_record(record, &"a".into(), Duration::ZERO);
            if needed > size {
                break;
            }
            if elects {
                queue = fresh(&journal);
                queue.add_worker(uid, uid, "a".into(), BTreeSet::new(), size);
            }
            queue.review(ready("a"), Duration::ZERO);
        }
        queue.remove_worker(uid, Exit::Blameless, Duration::ZERO);
    }
    (workers, queue.tasks.failed)
}

#[test]
fn workers_get_the_memory_that_tasks_need_and_those_that_need_more_come_last() {
    for elects in [false, true] {
        let one_large = sized(|n| if n == 14 { 800 } else { 200 }, elects);
        assert_eq!(one_large, (vec![(1024, 4), (320, 11), (320, 5), (1024, 1)], 0));
        let (workers, failed) = sized(|_| 1200, elects);
        assert_eq!((&workers[..4], workers[4].0, failed), (&[(1024, 1); 4][..], 1536, 0));
        assert_eq!(workers.iter().map(|(_, attempts)| attempts).sum::<u32>(), 24);
        let too_large = sized(|n| if n == 19 { 9000 } else { 1 }, elects);
        assert_eq!(too_large, (vec![(1024, 4), (128, 16), (1024, 1), (2048, 1), (4096, 1)], 1));
    }
}

#[test]
fn a_worker_that_is_killed_for_memory_costs_its_task_no_attempt_while_a_larger_one_is_possible() {
    let mut queue = loaded("-", 0);
    queue.tasks.list.sizes = Some(Sizes { share: 100, most: 200, samples: 4, known: None });
    queue.open();
    for size in [100, 200] {
        assert_eq!((queue.review(ready("a"), Duration::ZERO).memory, queue.report()), (Some(size), None));
        queue.add_worker(&"w".into(), "w", "a".into(), BTreeSet::new(), size);
        ask(&mut queue, "w", &[], 0.0).unwrap();
        queue.remove_worker(&"w".into(), Exit::Failed("OOMKilled (exit code 137)".into()), Duration::ZERO);
    }
    assert!(queue.report().unwrap().error.unwrap().contains("OOMKilled"));
}

#[test]
fn a_demand_is_committed_only_where_it_changes_the_pool() {
    let demand = |workers, done| Demand { workers, done, ..Demand::default() };
    let is_due = |new, open, age| is_due(&new, &demand(50, 0), open, seconds(age));
    assert!(!is_due(demand(60, 9), 14, 0.5) && !is_due(demand(40, 9), 14, 0.5));
    assert!(
        is_due(demand(60, 0), 50, 0.0) && is_due(demand(13, 0), 14, 0.0) && is_due(demand(50, 9), 14, 2.0)
    );
}

const TASKS: u32 = 60;
const RETRIES: u32 = 1;

/// Every attempt of these fails.
fn is_bad(task: u32) -> bool {
    task % 17 == 3
}

/// This one makes its worker's pod fail.
const POISON: u32 = 40;

#[derive(Default)]
struct Pod {
    node: Node,
    avoided: BTreeSet<Node>,
    ahead: Vec<Lease>,
    finished: Vec<Ended>,
    committed: Vec<Ended>,
    is_dismissed: bool,
}

struct World {
    random: StdRng,
    now: Duration,
    queue: Queue,
    pods: BTreeMap<Uid, Pod>,
    journal: Vec<(Node, Record)>,
}

impl World {
    fn tasks() -> String {
        (0..TASKS).map(|task| ["- ", "a ", "bc ", "d "][task as usize % 4]).collect()
    }

    fn read_journals(&mut self) {
        self.journal.iter().for_each(|(node, record)| self.queue.add_record(record, node, self.now));
    }

    fn elect(&mut self) {
        self.queue = loaded(&Self::tasks(), RETRIES);
        self.pods.iter().for_each(|(uid, pod)| {
            self.queue.add_worker(uid, uid, pod.node.clone(), pod.avoided.clone(), u64::MAX)
        });
    }

    fn end(&mut self, uid: &Uid, exit: Exit) {
        self.pods.remove(uid);
        if self.queue.may_have_unreported(uid) {
            self.read_journals();
        }
        self.queue.remove_worker(uid, exit, self.now);
    }

    fn drive(&mut self) {
        if !self.queue.is_open && self.pods.keys().all(|uid| self.queue.has_heard(uid)) {
            self.read_journals();
            self.queue.open();
        }
        let demand = self.queue.review(ready("abc"), self.now);
        if self.pods.len() < demand.workers.min(5) {
            let avoided = nodes(&demand.avoided.concat());
            let mut choice = (0..20).map(|_| Node::from(["a", "b", "c"][self.random.random_range(0..3)]));
            let node = choice.find(|node| !avoided.contains(node)).unwrap_or("a".into());
            let uid = Uid::from(self.random.random::<u64>().to_string());
            self.queue.add_worker(&uid, &uid, node.clone(), avoided.clone(), u64::MAX);
            self.pods.insert(uid, Pod { node, avoided, ..Pod::default() });
        }
    }

    fn ask(&mut self, uid: &Uid) {
        let pod = self.pods.get_mut(uid).unwrap();
        let holding = pod.ahead.iter().copied().chain(pod.finished.iter().map(|ended| ended.lease)).collect();
        let ask = Ask {
            holding,
            ended: pod.committed.clone(),
            finished: 1,
            finished_micros: 20_000,
            ..Ask::default()
        };
        assert_eq!(self.queue.hear(uid, &ask, self.now), [], "a task was leased twice");
        let leases = if pod.ahead.is_empty() { self.queue.lease(uid, self.now) } else { Vec::new() };
        // Otherwise the answer is lost.
        if self.random.random_ratio(4, 5) {
            pod.committed.clear();
            pod.ahead.extend(leases);
            pod.is_dismissed = self.queue.is_dismissed(uid);
        }
    }

    fn step(&mut self, has_faults: bool) {
        self.now += Duration::from_millis(20);
        self.drive();
        let index = self.random.random_range(0..self.pods.len().max(1));
        let Some((uid, pod)) = self.pods.iter_mut().nth(index) else { return };
        let uid = &uid.clone();
        match self.random.random_range(0..100) {
            0 | 1 if has_faults => self.elect(),
            2 if has_faults => self.end(uid, Exit::Blameless),
            3..6 => pod.ahead.truncate(1),
            _ if pod.is_dismissed && pod.ahead.is_empty() && pod.finished.is_empty() => {
                self.end(uid, Exit::Blameless)
            }
            6..50 => match pod.ahead.pop() {
                Some(lease) if lease.offset == POISON => self.end(uid, Exit::Failed("evicted".into())),
                lease => pod.finished.extend(lease.map(|lease| end_of(lease, !is_bad(lease.offset)))),
            },
            50..65 => {
                for Ended { lease, failure, .. } in &pod.finished {
                    let failed =
                        |cause| End::Failed(Failure { cause, attempt: lease.attempt, log: Vec::new() });
                    let end = failure.map_or(End::Stored, failed);
                    let record =
                        Record { key: lease.offset.to_string(), took: Duration::ZERO, end, facts: None };
                    self.journal.push((pod.node.clone(), record));
                }
                pod.committed.append(&mut pod.finished);
            }
            _ => self.ask(uid),
        }
    }
}

#[test]
fn every_attempt_is_recorded_once_whatever_is_lost() {
    for seed in 0..300 {
        let queue = loaded(&World::tasks(), RETRIES);
        let random = StdRng::seed_from_u64(seed);
        let mut world =
            World { random, now: Duration::ZERO, queue, pods: BTreeMap::new(), journal: Vec::new() };
        for step in 0.. {
            assert!(step < 20_000, "seed {seed}: the run does not end");
            world.step(step < 1000);
            if world.queue.report().is_some() {
                break;
            }
        }
        for task in 0..TASKS {
            let records = world.journal.iter().filter(|(_, record)| record.key == task.to_string()).count();
            // Bad tasks can make a node suspect, and then get a second run.
            let expected = match task {
                POISON => vec![0],
                _ if is_bad(task) => vec![RETRIES as usize + 1, 2 * (RETRIES as usize + 1)],
                _ => vec![1],
            };
            assert!(expected.contains(&records), "seed {seed}, task {task}: {records}");
        }
        assert_eq!(world.queue.report().unwrap().error.unwrap(), "a worker failed: evicted", "seed {seed}");
    }
}
