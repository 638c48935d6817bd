//! What a run makes of failed tasks.

use super::{plan, said};
use crate::plan::sizing::Sizer;
use crate::plan::{History, Results, State, Stored, decide};
use crate::report::summary::Summary;
use gaggle_base::capacity::NodeCapacity;
use gaggle_worker::facts::Facts;
use gaggle_workflow::record::Phase;

fn failed(node: &str, message: &str) -> State {
    State { phase: Phase::Failed, node: Some(node.into()), message: message.into(), ..State::default() }
}

#[test]
fn equal_failures_are_grouped_and_the_summary_comes_last() {
    let (spec, plan) = &plan("--param n=1..200 -- x {n}").unwrap();
    let mut history = History::default();
    for (index, task) in plan.tasks.iter().enumerate() {
        let log = if index == 150 {
            "corrupt".into()
        } else {
            format!("/gaggle/inputs/{}: {index}: no wcc\n\n", task.key)
        };
        history.states.insert(task.key.clone(), State { log: Some(log.into()), ..failed("pc1", "Error") });
    }
    let results = &Results::new(plan);
    let text = said(|events| assert!(Summary { spec, events, results, history: &history }.report().is_err()));
    assert!(text.contains("199 tasks failed in this way") && text.matches("no wcc").count() == 1, "{text}");
    assert!(text.contains("FAILED n=151: Error [node pc1]\n    corrupt"), "{text}");
    assert!(text.lines().count() < 15 && text.ends_with("200 failed; results are in out"), "{text}");
}

/// The number of tasks and the MiB of each submission of 20 tasks, on a node with 4 CPUs and 4 GiB for tasks.
fn sized(remembered_mib: Option<u64>, needed_mib: impl Fn(u32) -> u64) -> Vec<(usize, u64)> {
    let (spec, plan) = &plan("--param n=1..20 -m auto -- x {n}").unwrap();
    let node = NodeCapacity {
        ready: true,
        selected: true,
        cpu_millis: 4000,
        memory_bytes: 5462 << 20,
        ..Default::default()
    };
    let sizer = Some(Sizer::new(spec, &[node], remembered_mib.map(|mib| mib << 20)));
    let mut history = History { sizer, ..History::default() };
    let mut results = Results::new(plan);
    let mut rounds = Vec::new();
    while let Some(missing) = decide::missing(&results, &history, &spec.policy, "w") {
        let size = missing.placement.memory.unwrap();
        rounds.push((missing.tasks.len(), size >> 20));
        for task in missing.tasks {
            history.sizer.as_mut().unwrap().submitted(vec![task.key.clone()], size);
            let needed = needed_mib(task.item.value("n").parse().unwrap()) << 20;
            let mut stored = Stored::new(&task.key, "w", Vec::new());
            stored.facts = Facts::parse(&format!("1,0,{needed},,pc1"));
            match needed <= size {
                true => results.insert(stored),
                false => drop(history.states.insert(task.key.clone(), failed("pc1", "OOMKilled"))),
            }
        }
        history.reopen(plan);
    }
    rounds
}

#[test]
fn memory_is_learnt_from_the_first_tasks_and_raised_for_those_that_are_killed() {
    assert_eq!(sized(None, |n| if n % 10 == 0 { 800 } else { 200 }), [(4, 1024), (16, 320), (2, 1024)]);
    assert_eq!(sized(None, |_| 1200), [(4, 1024), (4, 2048), (16, 1824)]);
    assert_eq!(sized(Some(320), |_| 200), [(20, 320)]);
    assert_eq!(
        sized(Some(320), |n| if n == 7 { 9000 } else { 1 }),
        [(20, 320), (1, 1024), (1, 2048), (1, 4096)]
    );
}

#[test]
fn failures_are_excused_only_if_they_are_few_and_all_tasks_have_run() {
    let (spec, plan) = &plan("--param n=1..4 --allow-fails 2 --reduce {inputs} -- x {n}").unwrap();
    for (ends, reduced) in [("++++", Some(4)), ("+-+-", Some(2)), ("+---", None), ("++-?", None)] {
        let mut results = Results::new(plan);
        let mut history = History::default();
        for (task, end) in plan.tasks.iter().zip(ends.chars()) {
            match end {
                '+' => results.insert(Stored::new(&task.key, "w", Vec::new())),
                '-' => drop(history.states.insert(task.key.clone(), failed("pc1", "Error"))),
                _ => drop(history.states.insert(task.key.clone(), State::default())),
            }
        }
        results.excused = decide::excused(&results, &history, &spec.policy);
        let reduce = decide::missing(&results, &history, &spec.policy, "w").and(results.reduce("w"));
        assert_eq!(reduce.map(|reduce| reduce.parts.len()), reduced, "{ends}");
    }
}

#[test]
fn a_task_whose_retries_stayed_on_one_node_runs_once_on_another() {
    let (spec, plan) = &plan("--param n=1..4 --retries 1 -- x {n}").unwrap();
    let mut results = Results::new(plan);
    let mut history = History::default();
    let end = |history: &mut History, key: &String, phase, node| {
        let ended = [(key.clone(), State { phase, attempt: 1, ..failed(node, "") })];
        history.note_ended(spec, &ended);
        history.states.extend(ended);
        history.reopen(plan);
    };
    for (tasks, node) in plan.tasks.chunks(2).zip(["a", "b"]) {
        results.insert(Stored::new(&tasks[0].key, "w", Vec::new()));
        end(&mut history, &tasks[0].key, Phase::Succeeded, node);
        end(&mut history, &tasks[1].key, Phase::Failed, node);
    }
    for (avoided, other) in [("a", "b"), ("b", "a")] {
        let missing = decide::missing(&results, &history, &spec.policy, "w").unwrap();
        assert_eq!((missing.tasks.len(), missing.placement.avoided), (1, [avoided.into()].into()));
        end(&mut history, &missing.tasks[0].key, Phase::Failed, other);
    }
    assert!(decide::missing(&results, &history, &spec.policy, "w").is_none());
}

#[test]
fn a_stored_result_that_may_be_incomplete_runs_again() {
    for (command, content, marks, is_allowed, counts) in [
        ("x {n}", "a", Some("e"), false, true),
        ("x {n}", "a", None, false, true),
        ("x {n}", "a", Some("p"), false, false),
        ("x {n}", "a", Some("m"), false, false),
        ("x {n}", "a", Some("m"), true, true),
        ("x {n}", "a", Some("f"), false, false),
        ("x {n}", "a", Some("f"), true, true),
        ("x {n}", "", Some("s"), false, true),
        ("x {n}", "", Some(""), false, false),
        ("x {n}", "", None, false, false),
        ("x {n} {output}", "", Some(""), false, true),
    ] {
        let (_, plan) = &plan(&format!("--param n=1 -- {command}")).unwrap();
        let mut stored = Stored::packed(&plan.tasks[0], "w", 0, "", content.into());
        stored.facts = marks.and_then(|marks| Facts::parse(&format!("1,0,,{marks},pc1")));
        let mut results = Results::new(plan);
        (results.allows_oom_kills, results.allows_shared_files) = (is_allowed, is_allowed);
        results.insert(stored);
        assert_eq!(
            (results.are_enough(), results.doubted.is_empty()),
            (counts, counts),
            "{command} {content} {marks:?}"
        );
    }
}
