//! `gaggle invite`: what a workshop's attendees need, to lend their laptops or to run work.

mod downloads;
mod slide;

use super::{Place, hand_over, saved_options, say, up};
use crate::app::join::candidates;
use crate::datadir::{peek_key, peek_remembered};
use crate::options::{DEFAULT_PEER_PORT, PeerAddress, Phrase, UpOptions, WeakPhrase};
use anyhow::{Context, ensure};
use downloads::Downloads;
use gaggle_client::attendees::{self, AttendeeArgs};
use gaggle_client::connection::{Connection, JSON};
use gaggle_client::failure::Usage;
use serde_json::Value;
use std::path::PathBuf;

/// Print the commands with which laptops join as guests, or create accounts for attendees
///
/// Run it on a host that every laptop can reach. The passphrase is not stored: give it with --ask,
/// --passphrase-file or GAGGLE_PASSPHRASE to have it in the commands. Anyone who reads it controls the
/// cluster, and has root access to every node that is not confined. Guests are confined by default, and hosts are not.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct InviteArgs {
    /// The name or address under which laptops reach this node [default: its first address]
    #[arg(long, value_name = "HOST")]
    address: Option<PeerAddress>,
    /// Read the passphrase from FILE
    #[arg(long, value_name = "FILE", conflicts_with = "users")]
    passphrase_file: Option<PathBuf>,
    /// Ask for the passphrase on the terminal
    #[arg(long, conflicts_with_all = ["passphrase_file", "users"])]
    ask: bool,
    /// Also serve gaggle's packages and node image from DIR, until Ctrl-C
    #[arg(long, value_name = "DIR", conflicts_with = "users")]
    serve: Option<PathBuf>,
    /// The TCP port of --serve
    #[arg(long, value_name = "PORT", default_value_t = 7476, requires = "serve")]
    serve_port: u16,
    #[command(flatten)]
    attendees: AttendeeArgs,
}

const EXAMPLES: &str = "\
Examples:
  gaggle invite --ask                        the commands for each kind of laptop
  gaggle invite --ask --serve target/dist    the same, with downloads from this node
  gaggle invite --users 30 --for 6h          30 kubeconfigs in attendees/, each for a namespace of its own";

pub async fn run(place: &Place, args: InviteArgs) -> anyhow::Result<()> {
    ensure!(place.kubeconfig.is_none(), Usage("invite describes this node: leave --kubeconfig out".into()));
    let options = saved_options::effective(place)?;
    let status = Connection::open(place).await?.get("/gaggle/v1/status", JSON).await?;
    let name = peek_remembered(&options.data_dir).name;
    let is_guest = status["guests"].as_array().is_some_and(|guests| guests.contains(&name.as_str().into()));
    ensure!(!is_guest, Usage("this node is a guest, and may leave: run `gaggle invite` on a host".into()));
    let host = match &args.address {
        Some(address) => {
            let remedy = "--address takes no port: the ports are those of `gaggle up`";
            ensure!(address.port == DEFAULT_PEER_PORT, Usage(remedy.into()));
            address.host.clone()
        }
        None => {
            first_address(&status, &name).context("this node has no address yet: give one with --address")?
        }
    };
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    if args.attendees.are_wanted() {
        return attendees::create(place, &args.attendees, &format!("{host}:{}", options.api_listen.port()))
            .await;
    }

    let passphrase = passphrase(&args, &options)?;
    let downloads =
        args.serve.map(|dir| Downloads::open(&dir, options.listen.ip(), args.serve_port)).transpose()?;
    let peer = match options.listen.port() {
        DEFAULT_PEER_PORT => host.clone(),
        port => format!("{host}:{port}"),
    };
    let urls = downloads.as_ref().map(|downloads| downloads.urls(&host)).transpose()?.unwrap_or_default();
    say(&slide::text(&peer, passphrase.as_ref().map(Phrase::expose), &urls));
    if passphrase.is_none() {
        eprintln!("PASSPHRASE stands for the cluster's passphrase. --ask puts it in.");
    }
    let Some(downloads) = downloads else { return Ok(()) };
    eprintln!("Serving the downloads until Ctrl-C. A firewall must allow TCP port {}.", args.serve_port);
    downloads.serve().await
}

fn first_address(status: &Value, name: &str) -> Option<String> {
    let own = status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?;
    Some(own["addresses"][0].as_str()?.to_owned())
}

/// The passphrase that was given, if it is this cluster's.
fn passphrase(args: &InviteArgs, options: &UpOptions) -> anyhow::Result<Option<Phrase>> {
    let phrase = match &args.passphrase_file {
        Some(file) => Some(hand_over::read_phrase_file(file)?),
        None if args.ask => Some(up::ask_for_phrase()?),
        None => hand_over::from_environment()?,
    };
    if phrase.is_some() {
        let own =
            peek_key(&options.data_dir).context("cannot read this node's cluster key: run this as root")?;
        let given = UpOptions { phrase: phrase.clone(), weak_phrase: WeakPhrase::Allow, ..options.clone() };
        let fits = candidates(&given)?.iter().any(|key| key.cluster_id() == own.cluster_id());
        ensure!(fits, "that is not this cluster's passphrase");
    }
    Ok(phrase)
}
