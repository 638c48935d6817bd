//! A Secret's document keeps no earlier values, and its offline writes still merge.

use super::*;
use crate::intent::{Heads, mark};

fn secret(uid: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "uid": uid}, "data": data})
}

impl Side {
    /// An edit without quorum.
    fn edit(&mut self, after: &Value) {
        let (state, before) = (self.state.as_ref(), self.value().unwrap());
        self.take(&state::prepare_edit(state, self.name, &before, after, &KubernetesLists, 0).unwrap().0);
    }

    /// What the leader does once the document is committed.
    fn restate(&mut self) {
        let restate = |side: &Self| state::restate(side.state.as_ref(), "leader", &KubernetesLists).unwrap();
        let before = self.value();
        self.take(&restate(self).unwrap().bytes);
        assert_eq!((self.value(), restate(self)), (before, None));
    }

    fn holds(&self, text: &str) -> bool {
        whole(self).windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }

    fn heads(&self) -> Heads {
        self.state.as_ref().unwrap().marked_heads()
    }

    /// Whether the leader would take it for another object than the one committed at `heads`.
    fn is_anew(&self, heads: &Heads) -> bool {
        let (incarnation, heads) = mark::unmarked(heads);
        state::beyond(self.state.as_ref(), incarnation, &heads).unwrap().anew
    }
}

fn exchange(left: &mut Side, right: &mut Side) -> Option<Value> {
    for _ in 0..2 {
        right.take(&whole(left));
        left.take(&whole(right));
    }
    assert_eq!(left.identity(), right.identity());
    left.value()
}

#[test]
fn an_edit_leaves_no_earlier_value_on_either_side() {
    let (mut left, mut right) = apart(&secret("u", json!({"word": "old-value", "gone": "old-key"})));
    let first = left.heads();
    left.set(&secret("u", json!({"word": "middle-value"})));
    let last = secret("u", json!({"word": "new-value"}));
    left.set(&last);
    assert_eq!(exchange(&mut left, &mut right), Some(last));
    assert!(right.holds("new-value") && !right.holds("old-") && !right.holds("middle-"));
    assert!(!right.is_anew(&first));
}

#[test]
fn a_restated_deletion_holds_no_value_and_wins_over_edits() {
    for is_committed in [false, true] {
        let (mut left, mut right) = apart(&secret("u", json!({"word": "old-value"})));
        left.delete();
        assert!(left.holds("old-value"));
        left.restate();
        let edited = secret("u", json!({"word": "edited-value"}));
        if is_committed {
            drop(right.set(&edited))
        } else {
            right.edit(&edited)
        }
        let committed = right.heads();
        assert_eq!(exchange(&mut left, &mut right), None);
        assert!(!right.holds("-value") && !right.is_anew(&committed));
    }
}

#[test]
fn an_offline_edit_merges_with_committed_ones_which_win_a_conflict() {
    let (mut left, mut right) = apart(&secret("u", json!({"a": "0", "b": "0", "both": "0", "gone": "0"})));
    let mut third = right.clone();
    left.set(&secret("u", json!({"a": "1", "b": "0", "both": "0", "gone": "0"})));
    left.set(&secret("u", json!({"a": "1", "b": "0", "both": "committed", "gone": "0"})));
    let committed = left.heads();
    right.edit(&secret("u", json!({"a": "0", "b": "2", "both": "lost-value", "new": "2"})));
    third.take(&whole(&right));
    let merged = secret("u", json!({"a": "1", "b": "2", "both": "committed", "new": "2"}));
    assert_eq!(exchange(&mut left, &mut right), Some(merged));
    let Some(State::Document(document)) = &left.state else { panic!() };
    let conflicts = document.conflicts(&mark::unmarked(&committed).1);
    assert_eq!(conflicts.iter().map(|it| it.field.as_str()).collect::<Vec<_>>(), ["data.both"]);
    left.restate();
    assert!(!left.holds("lost-value"));
    // A node that also had the offline edit, and returns much later, does not repeat it.
    let later = secret("u", json!({"b": "3"}));
    left.set(&later);
    assert_eq!(exchange(&mut left, &mut third), Some(later));
}

#[test]
fn an_offline_deletion_or_replacement_wins_over_committed_edits() {
    let replacement = secret("v", json!({"other": "1"}));
    for replacement in [None, Some(replacement)] {
        let (mut left, mut right) = apart(&secret("u", json!({"word": "0"})));
        left.set(&secret("u", json!({"word": "1"})));
        let committed = left.heads();
        right.delete();
        replacement.iter().for_each(|object| drop(right.set(object)));
        assert_eq!(exchange(&mut left, &mut right), replacement);
        assert_eq!(left.is_anew(&committed), replacement.is_some());
    }
}

#[test]
fn a_secret_that_was_created_apart_outlives_edits_and_the_deletion_of_its_namesake() {
    for is_deleted in [false, true] {
        let (mut left, mut right) = (Side::named("left"), Side::named("right"));
        left.set(&secret("u", json!({"left": "0"})));
        left.set(&secret("u", json!({"left": "1"})));
        if is_deleted {
            left.delete();
            left.restate();
        }
        right.set(&secret("v", json!({"right": "1"})));
        let data = if is_deleted { json!({"right": "1"}) } else { json!({"left": "1", "right": "1"}) };
        assert_eq!(exchange(&mut left, &mut right).unwrap()["data"], data);
    }
}

#[test]
fn a_copy_from_before_all_listed_changes_loses() {
    let (mut left, mut right) = apart(&secret("u", json!({"word": "0"})));
    for number in 1..300 {
        left.set(&secret("u", json!({"word": number.to_string()})));
    }
    assert!(whole(&left).len() < 6000);
    assert_eq!(exchange(&mut left, &mut right).unwrap()["data"], json!({"word": "299"}));
}
