//! `gaggle volume share`: letting other namespaces read a volume.

use super::claims;
use crate::kubeconfig::own_namespace;
use crate::say;
use anyhow::{Result, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::query::check_name;
use gaggle_sched::claims::{SERVED_DRIVER, SHARED_CLASS};
use gaggle_sched::storage::sharing::{COMMON_NAMESPACE, EVERYBODY, LOGINS, SHARED_WITH, shared_name};
use serde_json::json;

/// It holds each user's inputs and results, so it is no dataset.
pub(crate) const MAP_VOLUME: &str = "gaggle-map";

#[derive(clap::Args, Debug)]
pub(crate) struct ShareArgs {
    volume: String,
    /// Only with this person or group, by their namespace (may be repeated) [default: everybody]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    with: Vec<String>,
    /// Share it with nobody. Pods that run keep it
    #[arg(long, conflicts_with = "with")]
    stop: bool,
}

pub(crate) async fn run(connection: &Connection, namespace: &str, args: ShareArgs) -> Result<()> {
    let name = &args.volume;
    check_name(name)?;
    let claim = connection.get(&format!("{}/{name}", claims::collection(namespace)), JSON).await?;
    let class = &claim["spec"]["storageClassName"];
    ensure!(
        args.stop || class == SHARED_CLASS || class == SERVED_DRIVER,
        "the volume {name} is neither of the class shared nor served, so others cannot read it; copy its files into one \
         that `gaggle volume create` has made"
    );
    let named: Vec<String> = args.with.iter().map(|name| own_namespace(name.trim())).collect();
    let readers = match (args.stop, named.is_empty()) {
        (true, _) => Vec::new(),
        (false, true) => vec![EVERYBODY],
        (false, false) => named.iter().map(String::as_str).collect(),
    };
    say(&set(connection, namespace, name, &readers).await?);
    Ok(())
}

/// Lets the lab read a dataset that was just made in `default`.
pub(crate) async fn if_common(connection: &Connection, namespace: &str, name: &str) -> Result<()> {
    if namespace != COMMON_NAMESPACE || name == MAP_VOLUME {
        return Ok(());
    }
    set(connection, namespace, name, &[LOGINS]).await?;
    eprintln!(
        "all logins can read it, since it is in {namespace}; `gaggle volume share {name} --stop` ends that"
    );
    Ok(())
}

/// Makes `readers` all who may read the volume. Returns a line that says so.
pub(crate) async fn set(
    connection: &Connection,
    namespace: &str,
    name: &str,
    readers: &[&str],
) -> Result<String> {
    let list = Some(readers.join(",")).filter(|list| !list.is_empty());
    let patch = json!({"metadata": {"annotations": {SHARED_WITH: list}}});
    let path = format!("{}/{name}", claims::collection(namespace));
    connection.patch(&path, &patch).await?;
    let shown = readers.iter().map(|reader| match *reader {
        EVERYBODY => "everybody",
        LOGINS => "all logins",
        name => name,
    });
    Ok(match Vec::from_iter(shown).join(", ").as_str() {
        "" => format!("volume {name} is no longer shared"),
        shown => format!("{shown} can read the volume {name}, as {}:PATH", shared_name(namespace, name)),
    })
}
