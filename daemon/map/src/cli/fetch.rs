//! The results of a run by its Workflow's name, for a user who has neither its inputs nor its command.

use crate::output::aside::local_copy;
use crate::output::directory::Content;
use crate::output::missing;
use crate::plan::layout::{JOURNAL, OUTPUT, REDUCED, TASKS};
use crate::plan::{Seal, Stored, entry_of, file_of, links};
use crate::runner::workflow::status;
use crate::store::done_in;
use anyhow::{Context, Result, bail};
use gaggle_base::listing::{Entry, escape};
use gaggle_base::platform::to_path;
use gaggle_client_base::json::{items, text};
use gaggle_client_base::volume::{Progress, Remote, download_into, path_of, printable};
use gaggle_client_base::workflow::{Client, task_list};
use gaggle_worker::journal::{self, End};
use gaggle_worker::paths::ROSTER;
use gaggle_worker::roster::{self, Member};
use gaggle_workflow::record::Phase;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

/// They fit a URL.
const NAMES_PER_LISTING: usize = 1000;

/// How many of a run's tasks, with its reduce step, had a result to copy.
#[derive(Default)]
pub struct Fetched {
    /// All of them.
    pub total: usize,
    /// Those that have none.
    pub missing: usize,
    /// Those that read files in a volume, which only `gaggle map` can check for changes.
    pub unchecked: usize,
}

/// Copies the results that are there to `root`, and replaces no file. `workflow` must have a task list.
pub async fn fetch(client: &Client, workflow: &Value, root: &Path, progress: &Progress) -> Result<Fetched> {
    let name = text(&workflow["metadata"]["name"]);
    let list = task_list(workflow).with_context(|| format!("{name} is no run of gaggle map"))?;
    let volume = Remote::parse(&client.connection, &client.namespace, list.claim.as_ref())?;
    let file = volume.join(&list.directory).join(ROSTER).read().await;
    let file =
        file.with_context(|| format!("cannot read the tasks of {name}; its results may have been pruned"))?;
    let mut members =
        roster::read(&file).with_context(|| format!("the list of the tasks of {name} is damaged"))?;
    let recipe = volume.join(Path::new(&list.directory).parent().unwrap_or(Path::new("")));
    let mut results = in_journals(&recipe, name, &members).await?;
    let submission = status::submission(workflow);
    let mut states = status::states(workflow).into_iter();
    let reduced = states.find(|(key, state)| submission.is_reduce(key) && state.phase == Phase::Succeeded);
    let reduced = reduced.map(|(key, _)| key);
    let is_partial = reduced.is_some() && reduced != submission.reduce;
    let failed = members.iter().filter(|it| is_partial && it.is_listed && !results.contains_key(&it.key));
    let failed = missing::text(failed.map(|member| member.title.clone()));
    let list_of_failed =
        entry_of(missing::NAME.into(), Timestamp::now().as_nanosecond().try_into()?, failed.as_bytes());
    results.extend(reduced.iter().map(|key| (key.clone(), Stored::new(key, name, Vec::new()))));
    let reduce = reduced.or(submission.reduce);
    members.extend(reduce.iter().map(|key| Member {
        key: key.clone(),
        result: REDUCED.into(),
        ..Member::default()
    }));
    add_directories(&volume.join(TASKS), &members, &mut results).await?;

    let mounts = mounts(workflow);
    let mut fetched = Fetched { total: members.len(), ..Fetched::default() };
    let mut copies: Vec<(_, _, PathBuf)> = Vec::new();
    copies.extend(
        is_partial.then(|| (Content::Packed(failed.as_bytes()), &list_of_failed, missing::NAME.into())),
    );
    for member in &members {
        let stored = results.get(&member.key);
        let files = stored.map(|stored| files(member, stored)).unwrap_or_default();
        let may_be_outdated =
            member.may_be_outdated || reduce.as_ref() == Some(&member.key) && fetched.unchecked > 0;
        match stored.filter(|_| !files.is_empty() && links::first_hollow(&mounts, &files).is_none()) {
            None => fetched.missing += 1,
            Some(stored) if may_be_outdated && stored.seal() != Seal::Intact => fetched.unchecked += 1,
            Some(stored) => copies.extend(files.into_iter().map(|(entry, path)| {
                let file = || volume.join(TASKS).join(&stored.key).join(OUTPUT).join(path_of(&entry.path));
                (stored.packed.as_deref().map_or_else(|| Content::File(file()), Content::Packed), entry, path)
            })),
        }
    }
    for (_, entry, path) in &copies {
        let path = root.join(path);
        if path.symlink_metadata().is_ok() && local_copy(entry, path.clone()).is_none() {
            bail!(
                "{} exists and is not this run's result: remove it, or choose another directory",
                printable(&path)
            );
        }
    }
    download_into(root, &copies, progress).await?;
    Ok(fetched)
}

/// The results that the journals of the run, or of earlier ones, record. Those in a directory have no entries yet.
async fn in_journals(recipe: &Remote<'_>, own: &str, members: &[Member]) -> Result<HashMap<String, Stored>> {
    let wanted = members.iter().filter_map(|member| match &member.earlier {
        Some(earlier) => {
            Some(((earlier.suffix.as_ref().and(earlier.workflow.as_deref())?, &*member.key), member))
        }
        None => Some(((own, &*member.key), member)),
    });
    let wanted: HashMap<_, _> = wanted.collect();
    let mut results = HashMap::new();
    for workflow in BTreeSet::from_iter(wanted.keys().map(|(workflow, _)| *workflow)) {
        let directory = recipe.join(workflow);
        for file in directory.list_if_present(1).await?.iter().filter(|file| file.path.ends_with(JOURNAL)) {
            let bytes = directory.join(path_of(&file.path)).read().await?;
            for record in journal::entries(&bytes).filter_map(|(_, record)| record) {
                let Some(member) = wanted.get(&(workflow, &*record.key)) else { continue };
                let mut stored = Stored::new(&record.key, workflow, Vec::new());
                match record.end {
                    End::Failed(_) => continue,
                    End::Stored => {}
                    End::Packed { suffix, content } => {
                        stored.entries.push(entry_of(
                            escape(&member.result) + &suffix,
                            file.mtime_ns,
                            &content,
                        ));
                        stored.packed = Some(content);
                    }
                }
                results.entry(stored.key.clone()).or_insert(stored);
            }
        }
    }
    Ok(results)
}

/// Adds the results that have a directory: those that are sealed, and those that `results` vouches for.
async fn add_directories(
    tasks: &Remote<'_>,
    members: &[Member],
    results: &mut HashMap<String, Stored>,
) -> Result<()> {
    let keys = members.iter().map(|member| &*member.key);
    let keys =
        Vec::from_iter(keys.filter(|key| results.get(*key).is_none_or(|stored| stored.packed.is_none())));
    for keys in keys.chunks(NAMES_PER_LISTING) {
        for stored in done_in(&tasks.list_named(keys).await?) {
            let is_recorded = results.get(&stored.key).is_some_and(|known| known.workflow == stored.workflow);
            if stored.seal() == Seal::Intact || stored.seal() == Seal::Missing && is_recorded {
                results.insert(stored.key.clone(), stored);
            }
        }
    }
    Ok(())
}

/// The entries of a result, each with its local path.
fn files<'a>(member: &Member, stored: &'a Stored) -> Vec<(&'a Entry, PathBuf)> {
    let name = to_path(&member.result);
    let own =
        stored.entries.iter().filter(|entry| path_of(&entry.path).iter().count() >= name.iter().count());
    own.map(|entry| (entry, file_of(&name, entry))).collect()
}

/// The paths of `--mount`, which alone have propagation.
fn mounts(workflow: &Value) -> Vec<String> {
    let all = items(&workflow["spec"]["templates"][1]["container"]["volumeMounts"]).iter();
    all.filter(|mount| mount["mountPropagation"].is_string())
        .map(|mount| text(&mount["mountPath"]).into())
        .collect()
}
