//! Which backups a restore uses, and what it takes from each. Pure.

use super::manifest::{ClusterUid, Manifest, Series};
use super::objects::CLAIM;
use anyhow::bail;
use std::collections::HashSet;

/// The newest backup of each namespace, back to the newest one of the whole cluster. A namespace that this one lacks
/// was deleted. The arguments and the result are newest first.
///
/// # Errors
/// The backups are of several clusters. One that records no cluster goes with any.
pub(super) fn newest(backups: &[(String, Series)]) -> anyhow::Result<Vec<&str>> {
    let mut seen = HashSet::new();
    let clusters = backups.iter().filter_map(|(_, series)| series.cluster.as_ref());
    let clusters: Vec<&ClusterUid> = clusters.filter(|cluster| seen.insert(*cluster)).collect();
    if clusters.len() < 2 {
        return Ok(newest_among(backups.iter()));
    }
    let choices = clusters.into_iter().map(|cluster| {
        let own = backups.iter().filter(|(_, series)| series.cluster.as_ref() == Some(cluster));
        format!("`--backup {}` for the cluster {cluster}", newest_among(own).join(" --backup "))
    });
    bail!("it holds the backups of several clusters; add {}", choices.collect::<Vec<_>>().join(", or "))
}

fn newest_among<'a>(backups: impl Iterator<Item = &'a (String, Series)>) -> Vec<&'a str> {
    let mut seen = HashSet::new();
    let mut names = Vec::new();
    for (name, series) in backups.filter(|(_, series)| seen.insert((&series.namespace, &series.unlisted))) {
        names.push(name.as_str());
        if series.namespace.is_none() {
            break;
        }
    }
    names
}

/// Removes from a backup what a newer one has, or knows to be deleted.
pub(crate) fn remove_superseded(older: &mut Manifest, newer: &Series) {
    older.objects.retain(|saved| !newer.covers(saved.home(), saved.kind()));
    older.secrets.retain(|secret| !newer.covers(&secret.namespace, super::secrets::KIND));
    older.volumes.retain(|volume| !newer.covers(&volume.namespace, CLAIM));
    let namespace = older.series.namespace.as_deref().unwrap_or_default();
    older.series.unlisted.retain(|kind| !newer.covers(namespace, kind));
    older.unclaimed.retain(|_| newer.namespace.is_some());
}

#[cfg(test)]
mod tests {
    use super::super::manifest::FORMAT;
    use super::super::objects::Saved;
    use super::*;
    use serde_json::json;

    /// Each word is `CLUSTER/NAMESPACE`, and either may be empty. The backups are named by their positions.
    fn choose(newest_first: &str) -> anyhow::Result<String> {
        let some = |word: &str| (!word.is_empty()).then(|| word.to_owned());
        let backups = newest_first.split(' ').enumerate().map(|(position, word)| {
            let (cluster, namespace) = word.split_once('/').unwrap();
            let cluster = some(cluster).map(ClusterUid);
            (position.to_string(), Series { cluster, namespace: some(namespace), unlisted: Vec::new() })
        });
        Ok(newest(&backups.collect::<Vec<_>>())?.concat())
    }

    #[test]
    fn the_newest_of_each_namespace_is_chosen_back_to_a_whole_cluster() {
        assert_eq!(choose("x/a x/b x/a x/c").unwrap(), "013");
        assert_eq!(choose("x/a x/ x/deleted x/").unwrap(), "01");
        assert_eq!(choose("x/a /a /b /").unwrap(), "023");
    }

    #[test]
    fn clusters_are_neither_mixed_nor_chosen_by_time() {
        let error = choose("x/a y/ x/ y/").unwrap_err().to_string();
        assert!(
            error.ends_with("`--backup 0 --backup 2` for the cluster x, or `--backup 1` for the cluster y")
        );
    }

    #[test]
    fn an_older_backup_supplies_only_what_the_newer_one_did_not_look_at() {
        let objects = [
            ("Namespace", "", "a"),
            ("Namespace", "", "b"),
            ("ConfigMap", "a", "deleted"),
            ("Role", "a", "role"),
            ("ConfigMap", "b", "other"),
            ("StorageClass", "", "class"),
        ];
        let objects = objects.map(|(kind, namespace, name)| Saved {
            collection: String::new(),
            object: json!({"kind": kind, "metadata": {"namespace": namespace, "name": name}}),
        });
        let mut whole = Manifest { format: FORMAT, objects: objects.into(), ..Manifest::default() };
        let newer = Series { cluster: None, namespace: Some("a".into()), unlisted: vec!["Role".into()] };
        remove_superseded(&mut whole, &newer);
        assert_eq!(
            whole.objects.iter().map(Saved::name).collect::<Vec<_>>(),
            ["b", "role", "other", "class"]
        );
    }
}
