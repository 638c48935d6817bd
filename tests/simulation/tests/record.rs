//! The simulator's check for lost writes.

use gaggle_sched::state::{Expect, Key, Store, Write};
use gaggle_simulation::work::{Did, Op, Outcome, Record};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};

fn op(fields: &[(&'static str, &str)], saw: &[(&'static str, &str)], what: Did) -> Op {
    let of = |list: &[(&'static str, &str)]| list.iter().map(|(f, v)| (*f, v.to_string())).collect();
    let key = Key::of::<ConfigMap>("default", "a");
    Op { node: 0, key, what, fields: of(fields), saw: of(saw), outcome: Outcome::Committed, holders: vec![] }
}

fn lost(ops: Vec<Op>, annotations: Value) -> bool {
    let mut store = Store::default();
    let value = json!({"metadata": {"annotations": annotations}});
    let key = Key::of::<ConfigMap>("default", "a");
    store.apply(&Write::put(key, value, Expect::Any).into()).expect("the write has no precondition");
    Record { ops }.lost(&store, |_| false).is_some()
}

#[test]
fn a_write_is_lost_if_what_it_replaced_is_back() {
    let first = || op(&[("x", "1")], &[], Did::Create);
    let second = || op(&[("x", "2")], &[("x", "1")], Did::Edit);
    let third = || op(&[("x", "3")], &[("x", "2")], Did::Edit);
    assert!(!lost(vec![first(), second(), third()], json!({"x": "3"})));
    assert!(lost(vec![first(), second(), third()], json!({"x": "1"})));
    assert!(lost(vec![first(), second()], json!({})));
    let beside = op(&[("x", "4")], &[("x", "1")], Did::Edit);
    assert!(!lost(vec![first(), second(), beside], json!({"x": "4"})), "one of two that did not know");
    assert!(lost(vec![first(), op(&[], &[], Did::Delete)], json!({"x": "1"})), "deleted, and there");
}
