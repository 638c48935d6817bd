//! `gaggle up`: join the cluster of a passphrase, or begin one, and stay until told to leave.

use super::{Place, hand_over, saved_options, say, service};
use crate::app::join::Respelled;
use crate::app::{Milestone, Rekeyed, Renamed, Resumed};
use crate::node::datadir::peek_key;
use crate::node::left;
use crate::node::options::NodeKind;
use crate::node::options::{
    Autonomy, CpuMillis, DEFAULT_API_PORT, DEFAULT_DOCKER_HOST, DEFAULT_MAX_PODS, DEFAULT_PEER_PORT,
    DockerHost, Label, MAX_VOTERS, MemoryBytes, NodeName, Passphrase, PeerAddress, Surroundings, UpOptions,
    Voters, collect_labels, parse_api_listen, parse_listen,
};
use crate::node::owner::Share;
use anyhow::Context;
use gaggle_base::web::Loopback;
use gaggle_client_base::duration;
use gaggle_client_base::failure::Usage;
use gaggle_gossip::identity::Strength;
use gaggle_sched::confinement::{CONFINED_LABEL, Confinement};
use gaggle_sched::controller::node::GUEST_LABEL;
use std::ffi::OsString;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::Once;
use std::time::Duration;

/// Create or join a cluster, and run this node in the foreground or as a service
///
/// The first machine creates the cluster. The others join with --ask, and find it by mDNS or --peer.
/// Without a passphrase, a node rejoins its last cluster, and a new node generates and prints a passphrase.
///
/// Anyone with the passphrase has root access to every node that is not confined. Without --ask, it is read from
/// the argument, else --passphrase-file, else GAGGLE_PASSPHRASE.
///
/// Options that describe the node are saved, and apply until they are given again or reset.
///
/// Ctrl-C, SIGTERM or SIGHUP switches the node off: its pods stop, and the cluster remembers it.
/// SIGUSR1 stops the daemon for a restart, and leaves its pods running.
#[derive(clap::Args, Clone, Debug, PartialEq)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub(super) struct UpArgs {
    /// The passphrase of the cluster: five words or more. Prefer --ask: an argument stays in the shell's history and sudo's log
    #[arg(value_name = "PASSPHRASE", hide_possible_values = true)]
    pub passphrase: Vec<String>,
    /// Read the passphrase from FILE, which should be readable by you alone
    #[arg(long, value_name = "FILE")]
    pub(crate) passphrase_file: Option<PathBuf>,
    /// Ask for the passphrase on the terminal, without showing it
    #[arg(long, conflicts_with_all = ["passphrase", "passphrase_file"])]
    pub ask: bool,
    /// Take PASSPHRASE as the code of an invitation from `gaggle invite`
    #[arg(long)]
    pub(crate) invitation: bool,
    /// Install and start a systemd service, so that the node survives logout and reboot, and return
    #[arg(long)]
    pub(crate) service: bool,
    /// Accept a guessable passphrase: for local experiments only
    #[arg(long)]
    pub(crate) force_weak_passphrase: bool,
    /// Keep this node's data under the given passphrase, even if none of its peers has it: to overrule a hostile rekey
    #[arg(long)]
    pub(crate) replace_passphrase: bool,
    /// The name of this node [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub name: Option<NodeName>,
    /// Where Docker listens [default: unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    pub(crate) docker_host: Option<DockerHost>,
    /// Where the other nodes reach this one [default: 0.0.0.0:7474]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    pub listen: Option<SocketAddr>,
    /// Where the Kubernetes API listens [default: 0.0.0.0:6443]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_api_listen)]
    pub(crate) api_listen: Option<SocketAddr>,
    /// TCP port for volume and image transfers, on the address of --listen [default: 7475, or a free one]
    #[arg(long, value_name = "PORT")]
    pub(crate) data_port: Option<u16>,
    /// A node to reach beyond this network (may be repeated)
    #[arg(long = "peer", value_name = "HOST[:PORT]")]
    pub peers: Vec<PeerAddress>,
    /// A label of this node, for nodeSelector (may be repeated)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<Label>,
    /// The CPU that all pods together may use: cores, or thousandths as in 1500m [default: all]
    #[arg(long, value_name = "CORES")]
    pub(crate) cpu: Option<CpuMillis>,
    /// The memory that all pods together may use, as in 8Gi [default: three quarters of this machine's]
    #[arg(long, value_name = "AMOUNT")]
    pub memory: Option<MemoryBytes>,
    /// How many pods this node runs at most [default: 110]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) max_pods: Option<u32>,
    #[command(flatten)]
    pub owner: OwnerArgs,
    /// Maximum number of Raft voters: 1, 3, 5 or 7. Use the same value on every node; the leader's applies [default: 7]
    #[arg(long, value_name = "N")]
    pub voters: Option<Voters>,
    /// Recover automatically after this long without quorum (60s, 5m) [default: never]
    ///
    /// If the other nodes are running behind a network partition, pods may run twice until it heals.
    /// To decide case by case, use `gaggle recover` instead.
    #[arg(long, value_name = "DURATION")]
    pub(crate) autonomy: Option<Autonomy>,
    /// Discard the options saved by earlier starts
    #[arg(long)]
    pub(crate) reset_options: bool,
    /// Log peer IDs and protocol steps (-vv: everything); GAGGLE_LOG sets an exact filter
    #[arg(short, long, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// A node needs some time to take work after it wakes.
const LEAST_SLEEP_AFTER: Duration = Duration::from_secs(10);
const LONGEST_SLEEP_AFTER: Duration = Duration::from_secs(365 * 86_400);

#[derive(clap::Args, Clone, Debug, PartialEq)]
pub(super) struct OwnerArgs {
    /// Lend only CPU: this node never votes, holds no copies, and may vanish at any time. --guest=false ends that
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) guest: Option<bool>,
    /// Refuse privileged pods, host paths, published ports and whatever else would touch this machine [default: as --guest]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) confine: Option<bool>,
    /// Keep pods from using up this machine's processes [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) cap_processes: Option<bool>,
    /// Let the HTTP requests and buckets of all workflows reach this machine's loopback [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) workflow_loopback: Option<bool>,
    /// When this node runs pods: always, idle (while its owner is away), or local hours such as 19:00-07:00 [default: always]
    #[arg(long, value_name = "WHEN")]
    pub(crate) share: Option<Share>,
    /// Suspend after this long without pods or owner (30m); the cluster wakes the node by Wake-on-LAN [default: never]
    #[arg(long, value_name = "DURATION", value_parser = parse_sleep_after)]
    pub(crate) sleep_after: Option<Duration>,
}

fn parse_sleep_after(text: &str) -> anyhow::Result<Duration> {
    let after = Duration::from_secs(duration::whole_seconds(duration::parse_with_unit(text)?));
    anyhow::ensure!(
        (LEAST_SLEEP_AFTER..=LONGEST_SLEEP_AFTER).contains(&after),
        "write a time between 10s and 365d"
    );
    Ok(after)
}

const EXAMPLES: &str = "\
Examples:
  gaggle up                                          create a cluster, or rejoin the last one
  gaggle up --ask                                    join, and type the passphrase that the first node printed
  gaggle up --passphrase-file /etc/gaggle.secret     the same from a file
  sudo gaggle up --service --ask                     join in the background, now and at every boot
  gaggle up --peer pc7.lab.example                   reach a cluster on another network
  gaggle up --guest --peer pc7 --ask                 lend a laptop that may leave at any time
  gaggle up --invitation 4071-2296-0058-7313         join with a code from `gaggle invite`
  gaggle up --cpu 4 --memory 8Gi --label gpu=yes     limit the offered resources and add a label";

impl UpArgs {
    pub(crate) fn log_filter(&self) -> &'static str {
        // Automerge describes every column that it reads to whoever listens, which costs as much as the reading.
        match self.verbose {
            0 => "error,gaggle=warn,openraft=off",
            1 => "info,automerge=warn,openraft=warn,gaggle=debug,gaggle_gossip=debug,gaggle_sched=debug",
            _ => "debug,gaggle=trace,gaggle_gossip=trace,gaggle_sched=trace",
        }
    }

    pub(crate) fn into_options(self, place: &Place, given: Option<Passphrase>) -> anyhow::Result<UpOptions> {
        let here = Surroundings::here();
        let passphrase = if self.ask { Some(ask_for_passphrase()?) } else { given };
        let data_dir = place.data_dir()?;
        let options = UpOptions {
            passphrase,
            strength: if self.force_weak_passphrase { Strength::Forced } else { Strength::Checked },
            name: self.name.map_or_else(|| NodeName::from_host_name(&here.host_name), Ok)?,
            data_dir: std::path::absolute(&data_dir)
                .with_context(|| format!("--data-dir {}", data_dir.display()))?,
            docker_host: self.docker_host.map_or_else(|| DEFAULT_DOCKER_HOST.parse(), Ok)?,
            listen: self.listen.unwrap_or((Ipv4Addr::UNSPECIFIED, DEFAULT_PEER_PORT).into()),
            api_listen: self.api_listen.unwrap_or((Ipv4Addr::UNSPECIFIED, DEFAULT_API_PORT).into()),
            peers: self.peers,
            labels: collect_labels(self.labels)?,
            cpu: self.cpu,
            memory: self.memory,
            max_pods: self.max_pods.unwrap_or(DEFAULT_MAX_PODS),
            voters: self.voters.unwrap_or(Voters(MAX_VOTERS)),
            autonomy: self.autonomy,
            data_port: self.data_port,
            share: self.owner.share.unwrap_or_default(),
            sleep_after: self.owner.sleep_after,
            kind: if self.owner.guest == Some(true) { NodeKind::Guest } else { NodeKind::Host },
            confinement: match self.owner.confine.or(self.owner.guest) {
                Some(true) => Confinement::Confined,
                Some(false) | None => Confinement::Unconfined,
            },
            workflow_loopback: match self.owner.workflow_loopback {
                Some(true) => Loopback::Allowed,
                Some(false) | None => Loopback::Refused,
            },
            replaces_passphrase: self.replace_passphrase,
            has_invitation: self.invitation,
            caps_processes: self.owner.cap_processes != Some(false),
            is_private: false,
        };
        options.check()?;
        Ok(options)
    }

    /// The same command line without the passphrase.
    pub(crate) fn without_passphrase(&self, place: &Place) -> Vec<OsString> {
        let path = |path: &Option<PathBuf>| path.iter().map(OsString::from).collect::<Vec<_>>();
        let options = [
            ("--data-dir", path(&place.data_dir)),
            ("--kubeconfig", path(&place.kubeconfig)),
            ("--passphrase-file", path(&self.passphrase_file)),
            ("--name", texts(&self.name)),
            ("--docker-host", texts(&self.docker_host)),
            ("--listen", texts(self.listen)),
            ("--api-listen", texts(self.api_listen)),
            ("--data-port", texts(self.data_port)),
            ("--peer", texts(&self.peers)),
            ("--label", texts(&self.labels)),
            ("--cpu", texts(self.cpu)),
            ("--memory", texts(self.memory)),
            ("--max-pods", texts(self.max_pods)),
            ("--guest", texts(self.owner.guest)),
            ("--confine", texts(self.owner.confine)),
            ("--cap-processes", texts(self.owner.cap_processes)),
            ("--workflow-loopback", texts(self.owner.workflow_loopback)),
            ("--share", texts(self.owner.share)),
            ("--sleep-after", texts(self.owner.sleep_after.map(|after| format!("{}s", after.as_secs())))),
            ("--voters", texts(self.voters)),
            ("--autonomy", texts(self.autonomy)),
        ];
        let mut line: Vec<OsString> = vec!["up".into()];
        for (name, values) in options {
            for value in values {
                let mut joined = OsString::from(format!("{name}="));
                joined.push(value);
                line.push(joined);
            }
        }
        let flags = [
            ("--ask", self.ask),
            ("--invitation", self.invitation),
            ("--service", self.service),
            ("--force-weak-passphrase", self.force_weak_passphrase),
            ("--replace-passphrase", self.replace_passphrase),
            ("--reset-options", self.reset_options),
        ];
        line.extend(flags.into_iter().filter(|(_, given)| *given).map(|(flag, _)| flag.into()));
        line.extend((0..self.verbose).map(|_| "--verbose".into()));
        line
    }
}

fn texts(values: impl IntoIterator<Item = impl ToString>) -> Vec<OsString> {
    values.into_iter().map(|value| value.to_string().into()).collect()
}

/// Runs the daemon with the given options and the saved ones.
pub(super) async fn run(place: &Place, args: UpArgs, passphrase: Option<Passphrase>) -> anyhow::Result<()> {
    let dir = place.data_dir()?;
    left::finish(&dir)?;
    let (args, restored) = saved_options::restore(args, &dir)?;
    if !restored.is_empty() {
        tell(Milestone::Step(format!(
            "using saved options: {} (--reset-options discards them)",
            restored.join(" ")
        )));
    }
    let (options, saved) = (args.clone().into_options(place, passphrase)?, Once::new());
    check_role(&options)?;
    if args.service {
        return service::install(&options, &args).await;
    }
    service::require_cluster(&options)?;
    let report = move |milestone| {
        // By the first step the directory is locked and the ports are bound, so the options work.
        if matches!(milestone, Milestone::Step(_)) {
            saved.call_once(|| {
                if let Err(error) = saved_options::save(&args, &dir) {
                    tell(Milestone::Problem(format!(
                        "cannot save the options; give them again next time: {error:#}"
                    )));
                }
            });
        }
        tell(milestone);
    };
    crate::app::run(options, report).await
}

/// Refuses the options that contradict `--guest`.
fn check_role(options: &UpOptions) -> Result<(), Usage> {
    let is_guest = options.kind == NodeKind::Guest;
    let why = if options.labels.contains_key(GUEST_LABEL) {
        "gaggle.dev/guest is set by --guest, not by --label"
    } else if is_guest && options.autonomy.is_some() {
        "a guest never recovers a cluster: leave --autonomy out, with --reset-options if it was saved"
    } else if is_guest && options.passphrase.is_none() && peek_key(&options.data_dir).is_none() {
        "a guest cannot create a cluster: give --invitation CODE, or the passphrase of its hosts"
    } else if options.labels.contains_key(CONFINED_LABEL) {
        "gaggle.dev/confined is set by --confine, not by --label"
    } else {
        return Ok(());
    };
    Err(Usage(why.into()))
}

/// Replaces this process if the daemon stopped to take another name or key, or to suspend. Otherwise returns the error.
pub(crate) fn restart_if_asked(error: anyhow::Error, place: &Place, args: UpArgs) -> anyhow::Error {
    if error.is::<Resumed>() || error.is::<Rekeyed>() {
        tell(Milestone::Step(error.to_string()));
    } else if error.is::<Renamed>() || error.is::<Respelled>() {
        tell(Milestone::Problem(error.to_string()));
    } else {
        return error;
    }
    // The data directory holds the cluster's key by now.
    let args = UpArgs {
        ask: false,
        invitation: false,
        passphrase_file: None,
        replace_passphrase: false,
        reset_options: false,
        ..args
    };
    anyhow::Error::new(hand_over::own_command(place, &args).exec())
        .context("cannot restart: run `gaggle up` again")
}

/// Shows how the start goes on: what a person is to type or to read on standard output, the rest on standard error.
pub(super) fn tell(milestone: Milestone) {
    let aside = |line: &str| {
        // Nobody may be reading any more, which is no reason for a daemon to stop.
        let _ = writeln!(std::io::stderr(), "{line}");
    };
    match milestone {
        Milestone::MadePassphrase { passphrase } => {
            // The cluster exists by now, and its passphrase is stored nowhere.
            if let Err(error) = gaggle_client_base::platform::make_stdout_private() {
                aside(&format!("! {error}"));
            }
            say(
                "Created a new cluster. Anyone with its passphrase has root access to every node that is not confined.",
            );
            say(&format!(
                "To add a node, run `gaggle up --ask` there, and type this passphrase:\n\n  {passphrase}\n"
            ));
        }
        Milestone::Step(step) | Milestone::Leaving(step) => aside(&format!("… {step}")),
        Milestone::Problem(problem) => aside(&format!("! {problem}")),
        Milestone::Ready { name, nodes, data_dir } => {
            let dir = match Surroundings::here().data_dir().is_ok_and(|usual| usual == data_dir) {
                true => String::new(),
                false => format!(" --data-dir {}", data_dir.display()),
            };
            let desktops = if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
            say(&format!("{name} is ready, in a cluster of {desktops}. For details: gaggle status{dir}"));
        }
        Milestone::Stopped => {}
    }
}

fn ask_for_passphrase() -> anyhow::Result<Passphrase> {
    let terminal = console::Term::stderr();
    anyhow::ensure!(
        terminal.is_term(),
        "--ask needs a terminal: give the passphrase with --passphrase-file FILE"
    );
    terminal.write_str("Cluster passphrase: ")?;
    Ok(Passphrase::new(&terminal.read_secure_line()?)?)
}

#[cfg(test)]
mod tests {
    use super::super::{Cli, Command};
    use super::*;
    use clap::Parser;

    fn parse(line: &[&str]) -> (Place, UpArgs) {
        let cli = Cli::try_parse_from([&["gaggle"], line].concat()).unwrap();
        let Command::Up(args) = cli.command else { panic!("{line:?} is not `up`") };
        (cli.place, args)
    }

    #[test]
    fn starting_again_loses_the_passphrase_and_nothing_else() {
        for line in [
            &["up", "a", "b c"][..],
            &["--data-dir", "/d", "up", "goose", "--name", "goose", "--peer", "goose", "-vv"],
            &["up", "--peer=a:1", "x", "--peer", "[::1]:2", "--label", "a=b", "--label", "c=", "y"],
            &["up", "x", "--cpu", "1.5", "--memory", "8Gi", "--max-pods", "7", "--force-weak-passphrase"],
            &[
                "up",
                "x",
                "--listen",
                "7",
                "--api-listen",
                "[::]:8",
                "--docker-host",
                "/s",
                "--kubeconfig",
                "k",
                "--voters",
                "3",
                "--autonomy",
                "2m",
            ],
            &["up", "--guest", "x"],
            &["up", "--confine", "x"],
            &["up", "x", "--passphrase-file", "/p", "--force-weak-passphrase"],
            &["up", "x", "--passphrase-file", "/p", "--data-port", "7500", "--service"],
        ] {
            let (place, args) = parse(line);
            assert!(!args.passphrase.is_empty());
            let again: Vec<String> =
                args.without_passphrase(&place).into_iter().map(|word| word.into_string().unwrap()).collect();
            let (place_again, args_again) = parse(&again.iter().map(String::as_str).collect::<Vec<_>>());
            assert_eq!(place_again, place);
            assert_eq!(args_again, UpArgs { passphrase: Vec::new(), ..args });
        }
    }

    #[test]
    fn guests_are_confined_unless_they_opt_out_and_hosts_may_opt_in() {
        for (line, wanted) in [
            (&["up"][..], Some(Confinement::Unconfined)),
            (&["up", "--confine"], Some(Confinement::Confined)),
            (&["up", "--guest"], Some(Confinement::Confined)),
            (&["up", "--guest=false"], Some(Confinement::Unconfined)),
            (&["up", "--guest", "--confine=false"], Some(Confinement::Unconfined)),
            (&["up", "--label", "gaggle.dev/confined=true"], None),
        ] {
            let (place, args) = parse(line);
            let options = args.into_options(&place, Passphrase::new("a b c d e").ok()).unwrap();
            assert_eq!(check_role(&options).ok().map(|()| options.confinement), wanted, "{line:?}");
        }
    }

    #[test]
    fn bad_values_name_their_option_and_what_to_write() {
        for (line, option, advice) in [
            (&["up", "--name", "PC 1"][..], "--name", "lower-case"),
            (&["up", "--cpu", "many"], "--cpu", "1500m"),
            (&["up", "--memory", "8"], "--memory", "8Gi"),
            (&["up", "--label", "gpu"], "--label", "KEY=VALUE"),
            (&["up", "--peer", "http://pc"], "--peer", "HOST:PORT"),
            (&["up", "--listen", "pc1"], "--listen", "IP:PORT"),
            (&["up", "--docker-host", "ssh://pc"], "--docker-host", "unix://"),
            (&["up", "--max-pods", "0"], "--max-pods", "1..=1000"),
            (&["up", "--voters", "4"], "--voters", "1, 3, 5 or 7"),
            (&["up", "--autonomy", "5"], "--autonomy", "30s"),
        ] {
            let error = Cli::try_parse_from([&["gaggle"], line].concat()).unwrap_err();
            let text = error.to_string();
            assert_eq!(error.exit_code(), 2);
            assert!(text.contains(option) && text.contains(advice), "{text}");
        }
    }
}
