//! Lists of tasks in messages.

/// Tasks that one line names.
const MAX_NAMED: usize = 3;

/// "a, b, c and 7 more". `None` for no names.
pub(crate) fn some(mut names: impl Iterator<Item = impl ToString>) -> Option<String> {
    let named =
        names.by_ref().take(MAX_NAMED).map(|name| name.to_string()).reduce(|all, name| all + ", " + &name)?;
    let more = names.count();
    Some(if more == 0 { named } else { format!("{named} and {more} more") })
}
