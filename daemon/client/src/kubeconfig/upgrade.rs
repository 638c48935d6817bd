//! `gaggle kubeconfig --upgrade`: migrates the grants of 0.4.0 and before.

use super::access::{self, Grant};
use super::bindings::Bindings;
use crate::output::take_items;
use crate::volume::{claims, share};
use crate::{allow_mount, say};
use anyhow::Result;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::json::items;
use gaggle_client_base::text::printable;
use gaggle_sched::admission::unprivileged::Mount;
use gaggle_sched::claims::{SERVED_DRIVER, SHARED_CLASS};
use gaggle_sched::scheduler::USER;
use gaggle_sched::storage::sharing::{COMMON_NAMESPACE, SHARED_WITH};
use gaggle_sched::strings::quote;
use serde_json::Value;
use std::collections::BTreeSet;

fn outdated<'a>(bindings: &'a Bindings<'_>) -> Vec<&'a str> {
    bindings.users().into_iter().filter(|user| access::is_outdated(&bindings.held_by(user))).collect()
}

/// What `gaggle status` says while the command is due. `None` also for users who may not read bindings.
pub(crate) async fn reminder(connection: &Connection) -> Option<String> {
    let bindings = Bindings::read(connection).await.ok()?;
    let users = outdated(&bindings);
    (!users.is_empty()).then(|| {
        format!(
            "an earlier release granted the access of {}, which may include each other's files and Secrets. Once all \
             nodes are upgraded, run `sudo gaggle kubeconfig --upgrade`",
            printable(&users.join(", "))
        )
    })
}

pub(super) async fn run(connection: &Connection) -> Result<()> {
    let bindings = Bindings::read(connection).await?;
    let users = outdated(&bindings);
    if users.is_empty() {
        say("all users' access is up to date");
        return Ok(());
    }
    let renewals: Vec<_> =
        users.iter().map(|user| (*user, access::renewed(user, &bindings.held_by(user)))).collect();
    for (user, grants) in &renewals {
        bindings.check_own_namespace(user, grants).await?;
    }
    keep_datasets_readable(connection, &bindings, &renewals).await?.iter().for_each(|line| say(line));
    for (user, grants) in &renewals {
        bindings.replace(user, grants).await?.iter().for_each(|line| say(line));
        grants.iter().for_each(|grant| say(&format!("{user} has {grant}")));
    }
    say(
        "Running pods and stored results stay where they are. gaggle finds a user's new namespace by itself; kubectl \
         needs -n, or a new kubeconfig",
    );
    let allowed = allow_mount::read(connection).await?.0;
    for mount in mounts_of(connection, &users).await?.iter().filter(|mount| allowed.covering(mount).is_none())
    {
        let word = quote(&mount.to_string());
        say(&format!(
            "their runs mount {mount}, which is refused until you run `sudo gaggle allow-mount {word}`"
        ));
    }
    Ok(())
}

/// Shares the volumes of `default`, except those of `gaggle map`, with the editors who leave it. Returns a line for each.
pub(super) async fn keep_datasets_readable(
    connection: &Connection,
    bindings: &Bindings<'_>,
    renewals: &[(&str, Vec<Grant>)],
) -> Result<Vec<String>> {
    let edits_default = |grant: &Grant| {
        grant.edits() && grant.namespace.as_deref().is_none_or(|name| name == COMMON_NAMESPACE)
    };
    let leaving = renewals.iter().filter(|(user, grants)| {
        bindings.held_by(user).last().is_some_and(|held| held.is_old && edits_default(&held.grant))
            && !grants.iter().any(edits_default)
    });
    let readers: Vec<&str> =
        leaving.flat_map(|(_, grants)| grants).filter_map(|grant| grant.namespace.as_deref()).collect();
    let mut lines = Vec::new();
    if readers.is_empty() {
        return Ok(lines);
    }
    let workflows = workflows(connection).await?;
    let label =
        |workflow: &'_ Value| workflow["metadata"]["labels"]["gaggle.dev/map"].as_str().map(str::to_owned);
    let of_runs: BTreeSet<String> =
        workflows.iter().filter_map(label).chain([share::MAP_VOLUME.into()]).collect();
    for claim in take_items(&mut connection.get(&claims::collection(COMMON_NAMESPACE), JSON).await?) {
        let metadata = &claim["metadata"];
        let name = metadata["name"].as_str().unwrap_or_default();
        let class = &claim["spec"]["storageClassName"];
        // One with an owner is a pod's or a run's.
        let is_dataset =
            (class == SHARED_CLASS || class == SERVED_DRIVER) && metadata["ownerReferences"].is_null();
        if is_dataset && !of_runs.contains(name) {
            let earlier =
                metadata["annotations"][SHARED_WITH].as_str().into_iter().flat_map(|list| list.split(','));
            let readers: BTreeSet<&str> = earlier.chain(readers.iter().copied()).collect();
            lines.push(share::set(connection, COMMON_NAMESPACE, name, &Vec::from_iter(readers)).await?);
        }
    }
    Ok(lines)
}

async fn workflows(connection: &Connection) -> Result<Vec<Value>> {
    Ok(take_items(&mut connection.get("/apis/argoproj.io/v1alpha1/workflows", JSON).await?))
}

/// The directories that the stored Workflows of these users mount.
async fn mounts_of(connection: &Connection, users: &[&str]) -> Result<BTreeSet<Mount>> {
    let workflows = workflows(connection).await?;
    let theirs =
        workflows.iter().filter(|it| users.iter().any(|user| it["metadata"]["annotations"][USER] == *user));
    let mounts = theirs.flat_map(|workflow| items(&workflow["spec"]["templates"])).flat_map(|template| {
        items(&template["volumes"]).iter().filter_map(|volume| {
            let mut mount: Mount = volume["hostPath"]["path"].as_str()?.parse().ok()?;
            let mut uses = items(&template["container"]["volumeMounts"])
                .iter()
                .filter(|it| it["name"] == volume["name"]);
            mount.is_writable = uses.any(|it| it["readOnly"] != true);
            Some(mount)
        })
    });
    Ok(mounts.collect())
}
