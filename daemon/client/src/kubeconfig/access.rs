//! Which roles a command gives a user. Pure.

use gaggle_sched::storage::sharing::COMMON_NAMESPACE;
use std::fmt;

const MAX_NAMESPACE_CHARS: usize = 63;
const HASH_CHARS: usize = 6;

/// A role, in one namespace or in all.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Grant {
    pub role: String,
    pub namespace: Option<String>,
}

impl Grant {
    /// Whether it is one of the built-in roles that run pods.
    pub(super) fn edits(&self) -> bool {
        matches!(self.role.as_str(), "edit" | "admin")
    }

    /// The role where it applies if no namespace is named.
    fn by_default(role: String, user: &str) -> Self {
        let everywhere = Self { role, namespace: None };
        Self { namespace: everywhere.edits().then(|| own_namespace(user)), ..everywhere }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "the role {} in the namespace {namespace}", self.role),
            None => write!(f, "the role {} in all namespaces", self.role),
        }
    }
}

/// A grant that a user has.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub grant: Grant,
    /// It is from 0.4.0 or before, when grants added up and logins shared `default`.
    pub is_old: bool,
}

/// The user's name, or one that is made from it if a namespace cannot have that.
pub(crate) fn own_namespace(user: &str) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let name: String = user.chars().map(plain).take(MAX_NAMESPACE_CHARS).collect();
    let name = name.trim_matches('-');
    if name == user {
        return user.to_owned();
    }
    // Ann.Lee and ann_lee are two people.
    let hash = blake3::hash(user.as_bytes()).to_hex();
    let stem = &name[..name.len().min(MAX_NAMESPACE_CHARS - HASH_CHARS - 1)];
    format!("{stem}-{}", &hash[..HASH_CHARS]).trim_start_matches('-').to_owned()
}

/// The whole access that `--role` and `--namespace` state. `held` is in the order of granting.
pub(super) fn stated(user: &str, role: Option<&str>, namespaces: &[String], held: &[Held]) -> Vec<Grant> {
    let in_namespace = |namespace: &String| {
        let kept = held.iter().rev().find(|held| held.grant.namespace.as_ref() == Some(namespace));
        let role = role.or(kept.map(|held| held.grant.role.as_str())).unwrap_or("edit");
        Grant { role: role.into(), namespace: Some(namespace.clone()) }
    };
    match (role, namespaces) {
        (None, []) if !held.is_empty() => renewed(user, held),
        (role, []) => vec![Grant::by_default(role.unwrap_or("edit").into(), user)],
        _ => namespaces.iter().map(in_namespace).collect(),
    }
}

/// What a user keeps. Of old grants that is the last, and it no longer lets them edit what is the administrator's.
pub(super) fn renewed(user: &str, held: &[Held]) -> Vec<Grant> {
    match held.last() {
        Some(Held { grant, is_old: true }) => {
            let is_common = grant.namespace.as_deref().is_none_or(|namespace| namespace == COMMON_NAMESPACE);
            let moved = (is_common && grant.edits()).then(|| Grant::by_default(grant.role.clone(), user));
            vec![moved.unwrap_or_else(|| grant.clone())]
        }
        _ => held.iter().filter(|held| !held.is_old).map(|held| held.grant.clone()).collect(),
    }
}

/// Whether `--upgrade` has anything to do for this user.
pub(super) fn is_outdated(held: &[Held]) -> bool {
    held.iter().any(|one| one.is_old && (one.grant.edits() || held.len() > 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: &str, namespace: &str) -> Grant {
        Grant { role: role.into(), namespace: Some(namespace.to_owned()).filter(|name| !name.is_empty()) }
    }

    fn held(is_old: bool, grants: &[(&str, &str)]) -> Vec<Held> {
        grants.iter().map(|(role, namespace)| Held { grant: grant(role, namespace), is_old }).collect()
    }

    #[test]
    fn options_state_the_whole_access_and_a_renewal_keeps_it() {
        let two = held(false, &[("view", "class"), ("edit", "default")]);
        assert_eq!(stated("ben", None, &[], &[]), [grant("edit", "ben")]);
        assert_eq!(stated("ben", Some("admin"), &[], &two), [grant("admin", "ben")]);
        assert_eq!(stated("ben", Some("view"), &[], &two), [grant("view", "")]);
        assert_eq!(stated("ben", None, &[], &two), [grant("view", "class"), grant("edit", "default")]);
        let named = ["class".to_owned(), "lab".to_owned()];
        assert_eq!(stated("ben", None, &named, &two), [grant("view", "class"), grant("edit", "lab")]);
        assert!(!is_outdated(&two));
    }

    #[test]
    fn of_old_grants_the_last_counts_and_an_editor_leaves_default() {
        for (old, expected, is_due) in [
            (&[("edit", "default")][..], grant("edit", "ben"), true),
            (&[("admin", "")], grant("admin", "ben"), true),
            (&[("edit", "default"), ("edit", "lab")], grant("edit", "lab"), true),
            (&[("edit", "default"), ("view", "")], grant("view", ""), true),
            (&[("view", "")], grant("view", ""), false),
            (&[("cluster-admin", "")], grant("cluster-admin", ""), false),
        ] {
            assert_eq!(stated("ben", None, &[], &held(true, old)), [expected], "{old:?}");
            assert_eq!(is_outdated(&held(true, old)), is_due, "{old:?}");
        }
    }

    #[test]
    fn every_user_has_a_valid_namespace_and_no_two_share_one() {
        let long = "a".repeat(100);
        let users = ["ann-lee", "Ann.Lee", "ann_lee", "ann@lab", "_", "-a", &long, &long[1..]];
        let names: std::collections::BTreeSet<_> = users.iter().map(|user| own_namespace(user)).collect();
        assert_eq!(names.len(), users.len());
        assert!(names.contains("ann-lee"));
        for name in names {
            let is_label = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
            assert!(is_label && name.len() <= 63 && name.trim_matches('-') == name, "{name}");
            assert_eq!(own_namespace(&name), name);
        }
    }
}
