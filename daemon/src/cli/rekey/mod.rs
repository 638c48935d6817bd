//! `gaggle rekey`: changes the cluster's passphrase in place.

mod objects;
mod recipients;

use super::{Place, hand_over, say};
use crate::node::datadir::{peek_key, peek_remembered};
use crate::node::keys;
use crate::rekey::{COMMIT_PATH, PREPARE_PATH, Plan};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::connection::{Connection, RequestError};
use gaggle_client_base::failure::Usage;
use gaggle_gossip::identity::{ClusterKey, Passphrase, Strength, spellings};
use recipients::{Guests, Status};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const QUORUM_WITHIN: Duration = Duration::from_secs(90);
/// For the other nodes, once there is quorum.
const STRAGGLERS_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Change the cluster's passphrase, which ends every kubeconfig, token and invitation
///
/// Run it as root on any host. It lists the nodes that will get the new key, and asks before it goes on.
/// Evict the machines that must not get it first. Objects, volumes and results stay, and pods keep running.
///
/// If it is interrupted, run it again on the same host.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub(super) struct RekeyArgs {
    /// Give the key to no guest, as at the end of a workshop
    #[arg(long)]
    hosts_only: bool,
    /// Read the new passphrase from FILE [default: generate and print one]
    #[arg(long, value_name = "FILE")]
    new_passphrase_file: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle rekey                               the passphrase is forgotten, or known to the wrong people
  sudo gaggle evict pc7 && sudo gaggle rekey      a machine has left with its owner
  sudo gaggle rekey --hosts-only                  a workshop is over";

pub(super) async fn run(place: &Place, args: RekeyArgs) -> Result<()> {
    ensure!(
        place.kubeconfig.is_none(),
        Usage("rekey works through this node: leave --kubeconfig out".into())
    );
    let dir = &place.data_dir()?;
    let connection = Connection::open(place).await?;
    let current = peek_key(dir).context("cannot read this node's cluster key: run this as root")?;
    let chosen = args.new_passphrase_file.as_ref().map(read_passphrase).transpose()?;
    let passphrase = chosen.clone().unwrap_or_else(Passphrase::generate);
    let key = ClusterKey::stretch(&passphrase)?;

    if let Some(earlier) = Plan::read(dir)? {
        let taken = keys::committed(dir)?.unwrap_or_else(|| current.clone());
        if *taken.as_bytes() == earlier.key {
            say(
                "Finishing the rekey that was interrupted. Its passphrase is the one that was printed or given then.",
            );
            finish(place, dir, &earlier).await?;
            ensure!(
                chosen.is_none() || key == taken,
                "that rekey had another passphrase; run this command again"
            );
            say(
                "That only finished the earlier rekey. To shut out whoever has had access since, run this command again.",
            );
            return Ok(());
        }
        Plan::remove(dir)?;
        say("An earlier rekey was interrupted before it changed anything. Its passphrase is void.");
    }
    ensure!(
        key != current && !keys::is_former(dir, &key)?,
        Usage("the cluster has or had this passphrase, so its credentials would work: choose another".into())
    );

    let guests = if args.hosts_only { Guests::LeftOut } else { Guests::Included };
    let (recipients, listing) =
        Status::fetch(&connection).await?.choose(&peek_remembered(dir).name, guests)?;
    say(&listing);
    ensure!(args.yes || gaggle_client::confirm("Change the passphrase?")?, "nothing was changed");

    let plan = Plan { key: *key.as_bytes(), recipients };
    plan.write(dir)?;
    if let Err(error) = connection.post(PREPARE_PATH, &Value::Null).await {
        Plan::remove(dir)?;
        return Err(error.into());
    }
    if chosen.is_none() {
        say(&format!("The new passphrase is stored nowhere. Save it now:\n\n  {}\n", passphrase.as_str()));
    }
    match connection.post(COMMIT_PATH, &Value::Null).await {
        // The daemon may restart before its answer is out.
        Err(RequestError::Broken { .. }) | Ok(_) => finish(place, dir, &plan).await,
        Err(error) => Err(error).context("the rekey is unfinished: run this command again"),
    }
}

fn read_passphrase(file: &PathBuf) -> Result<Passphrase> {
    let typed = hand_over::read_passphrase_file(file)?;
    Ok(spellings(typed.expose(), Strength::Checked)?.swap_remove(0))
}

async fn finish(place: &Place, dir: &Path, plan: &Plan) -> Result<()> {
    let key = ClusterKey::from_bytes(plan.key);
    eprintln!("… the daemons are restarting; pods keep running");
    let (connection, missing) = await_nodes(place, plan, &key).await?;
    objects::renew(&connection, &key).await.context("the rekey is unfinished: run this command again")?;
    Plan::remove(dir)?;
    if !missing.is_empty() {
        eprintln!("Warning: {} stored the new key, and will use it when next on.", missing.join(", "));
    }
    say("The passphrase is changed. Earlier kubeconfigs, tokens and invitations are refused.\n\
         Logins on the nodes keep their access; `gaggle kubeconfig --revoke NAME` ends it.\n\
         Secrets that a former member could read are unchanged, and so are the pods and roles that they made.");
    Ok(())
}

/// Waits for quorum under the new key. Also returns the recipients that are not back.
async fn await_nodes(place: &Place, plan: &Plan, key: &ClusterKey) -> Result<(Connection, Vec<String>)> {
    let began = Instant::now();
    let mut first_quorum = None;
    loop {
        let looked = async {
            let connection = Connection::open(place).await?;
            let status = Status::fetch(&connection).await?;
            ensure!(status.report.cluster == key.cluster_id(), "this node still has its old key");
            ensure!(status.report.quorum, "there is no quorum ({})", status.report.waiting);
            Ok((connection, status.missing(&plan.recipients)))
        };
        match looked.await {
            Ok((connection, missing))
                if missing.is_empty()
                    || first_quorum.get_or_insert_with(Instant::now).elapsed() > STRAGGLERS_WITHIN =>
            {
                return Ok((connection, missing));
            }
            Err(error) if began.elapsed() > QUORUM_WITHIN => {
                bail!("the rekey is unfinished: {error:#}. Switch the nodes on, and run this command again")
            }
            _ => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}
