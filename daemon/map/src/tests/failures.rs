//! What a run makes of failed tasks.

use super::{plan, said};
use crate::plan::{History, Results, State};
use crate::report::summary::Summary;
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
