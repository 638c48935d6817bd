//! The files of the volumes that hold inputs. A task sees all of them, but only those that the run names are in its key.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The entries of a directory by their escaped names, each with its version. That of a directory is empty.
pub(crate) type Entries = BTreeMap<String, String>;

/// By volume and escaped path, the directories that could be listed.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub volumes: BTreeMap<String, BTreeMap<String, Entries>>,
}

impl Survey {
    /// The volume and the escaped path of each entry that has changed or is gone in the `later` one.
    pub(crate) fn changes<'a>(&'a self, later: &Self) -> Vec<(&'a str, String)> {
        let mut changes = Vec::new();
        for (volume, directories) in &self.volumes {
            for (directory, entries) in directories {
                let Some(now) = later.volumes.get(volume).and_then(|all| all.get(directory)) else {
                    continue;
                };
                let changed = entries.iter().filter(|(name, version)| now.get(*name) != Some(version));
                let separator = if directory.is_empty() { "" } else { "/" };
                changes.extend(
                    changed.map(|(name, _)| (volume.as_str(), format!("{directory}{separator}{name}"))),
                );
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn files_that_are_edited_or_gone_count_and_new_or_unlisted_ones_do_not() {
        let survey =
            |data: Value| serde_json::from_value::<Survey>(json!({"volumes": {"data": data}})).unwrap();
        let before = survey(json!({
            "": {"same": "1", "gone": "", "fq": ""}, "fq": {"a": "1", "b": "1"}, "gone": {"c": "1"}, "unlisted": {"d": "1"},
        }));
        let after = survey(json!({"": {"same": "1", "new": "1", "fq": ""}, "fq": {"a": "2", "b": "1"}}));
        assert_eq!(before.changes(&after), [("data", "gone".into()), ("data", "fq/a".into())]);
        assert_eq!(after.changes(&after), []);
    }
}
