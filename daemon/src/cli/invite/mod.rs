//! `gaggle invite`: what people need to lend their machines or to run work.

mod codes;
mod downloads;
mod slide;

use super::{Place, saved_options, say};
use crate::invitation::AccountTerms;
use crate::node::datadir::{peek_key, peek_remembered};
use crate::node::options::{DEFAULT_PEER_PORT, PeerAddress, UpOptions};
use anyhow::{Context, ensure};
use codes::Invitations;
use downloads::Downloads;
use gaggle_client::attendees::{self, AttendeeArgs};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_gossip::identity::ClusterKey;
use gaggle_sched::confinement::CONFINED_LABEL;
use gaggle_sched::controller::node::GUEST_LABEL;
use gaggle_sched::strings::quote;
use serde_json::Value;
use std::path::PathBuf;

/// Invite guests or a host to join, or create accounts for attendees
///
/// Run it as root on a host that every laptop can reach. It makes an invitation, by default for guests, which expires
/// and needs no passphrase. A guest that joins with it gets an account, which commands on that laptop use.
///
/// Every machine that joins gets the cluster's key. Its owner can then control the cluster until `gaggle rekey`,
/// and has root access to every node that is not confined. Guests are confined by default, and hosts are not.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub(super) struct InviteArgs {
    /// Make an invitation for guests, and print the commands for each kind of laptop
    #[arg(long, groups = ["made", "code"])]
    guests: bool,
    /// Make an invitation for a host
    #[arg(long, groups = ["made", "code"], conflicts_with_all = ["serve", "cpu", "memory", "storage", "files"])]
    host: bool,
    /// How many machines may join with it [default: 100 guests, or 1 host]
    #[arg(long, value_name = "N", requires = "code", value_parser = clap::value_parser!(u16).range(1..=999))]
    uses: Option<u16>,
    /// List the invitations that have not ended
    #[arg(long, conflicts_with_all = ["made", "address", "serve"])]
    list: bool,
    /// End the invitation whose code begins with these four digits
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["list", "made", "address", "serve"])]
    revoke: Option<u16>,
    /// The name or address under which laptops reach this node [default: its first address]
    #[arg(long, value_name = "HOST")]
    address: Option<PeerAddress>,
    /// Has no effect
    #[arg(long, hide = true, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Has no effect
    #[arg(long, hide = true)]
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
  gaggle invite --guests --for 6h --uses 35       the commands for each kind of laptop
  gaggle invite --guests --serve target/dist      the same, with downloads from this node
  gaggle invite --host                            the command for one more desktop
  gaggle invite --users 30 --for 6h               30 kubeconfigs in attendees/, each for a namespace of its own";
const GUEST_USES: u16 = 100;

pub(super) async fn run(place: &Place, args: InviteArgs) -> anyhow::Result<()> {
    ensure!(place.kubeconfig.is_none(), Usage("invite describes this node: leave --kubeconfig out".into()));
    let options = saved_options::effective(place)?;
    let connection = Connection::open(place).await?;
    let status = connection.get("/gaggle/v1/status", JSON).await?;
    let name = peek_remembered(&options.data_dir).name;
    let is_guest = status["guests"].as_array().is_some_and(|guests| guests.contains(&name.as_str().into()));
    ensure!(!is_guest, Usage("this node is a guest, and may leave: run `gaggle invite` on a host".into()));
    let invitations = || own_key(&options).map(|key| Invitations { connection: &connection, key });
    if args.list {
        return invitations()?.list().await;
    } else if let Some(number) = args.revoke {
        return invitations()?.revoke(number).await;
    }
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

    let peer = match options.listen.port() {
        DEFAULT_PEER_PORT => host.clone(),
        port => format!("{host}:{port}"),
    };
    let lifetime = args.attendees.lifetime();
    gaggle_client_base::platform::make_stdout_private()?;
    if args.host {
        let code = invitations()?.create(lifetime, args.uses.unwrap_or(1), None).await?;
        say(&format!("sudo gaggle up --service --peer {} --invitation {}", quote(&peer), *code.expose()));
        return Ok(());
    }
    let open = |dir: &PathBuf| Downloads::open(dir, options.listen.ip(), args.serve_port);
    let downloads = args.serve.as_ref().map(open).transpose()?;
    let urls = downloads.as_ref().map(|downloads| downloads.urls(&host)).transpose()?.unwrap_or_default();
    let account = AccountTerms { limits: args.attendees.limits(), seconds: lifetime.as_secs() };
    let code = invitations()?.create(lifetime, args.uses.unwrap_or(GUEST_USES), Some(account)).await?;
    say(&slide::text(&peer, &code.expose(), &urls));
    warn_of_unconfined_hosts(&connection).await?;
    let Some(downloads) = downloads else { return Ok(()) };
    eprintln!("Serving the downloads until Ctrl-C. A firewall must allow TCP port {}.", args.serve_port);
    downloads.serve().await
}

async fn warn_of_unconfined_hosts(connection: &Connection) -> anyhow::Result<()> {
    let hosts = format!("/api/v1/nodes?labelSelector=!{GUEST_LABEL},!{CONFINED_LABEL}");
    for node in connection.get(&hosts, JSON).await?["items"].as_array().into_iter().flatten() {
        eprintln!(
            "Warning: the host {} is not confined, so whoever joins can become root on it. Restart it with `gaggle up --confine`.",
            node["metadata"]["name"].as_str().unwrap_or_default()
        );
    }
    Ok(())
}

fn own_key(options: &UpOptions) -> anyhow::Result<ClusterKey> {
    peek_key(&options.data_dir).context("cannot read this node's cluster key: run this as root")
}

fn first_address(status: &Value, name: &str) -> Option<String> {
    let own = status["nodes"].as_array()?.iter().find(|node| node["name"] == name)?;
    Some(own["addresses"][0].as_str()?.to_owned())
}
