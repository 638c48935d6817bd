//! `gaggle up --service`: the node as a systemd service.
//!
//! The unit names only the program and the data directory. The cluster key and the options are saved there first, so
//! the passphrase is stored nowhere.

use super::up::{UpArgs, tell};
use super::{Place, saved_options, say};
use crate::app::{Excluded, Milestone, join, new_key};
use crate::invitation::invitee;
use crate::node::datadir::{peek_key, peek_remembered};
use crate::node::options::UpOptions;
use anyhow::{Context, bail, ensure};
use gaggle_client_base::connection::{Connection, JSON};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const UNIT: &str = "gaggle.service";
const UNIT_FILE: &str = "/etc/systemd/system/gaggle.service";
/// Set by the unit.
const SERVICE_VARIABLE: &str = "GAGGLE_SERVICE";
/// `EX_CONFIG`: tells systemd not to start the daemon again.
const EXCLUDED: u8 = 78;
const READY_WITHIN: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// The exit code for an error that needs a special one under systemd.
pub(crate) fn exit_code(error: &anyhow::Error) -> Option<u8> {
    (error.is::<Excluded>() && std::env::var_os(SERVICE_VARIABLE).is_some()).then_some(EXCLUDED)
}

/// Moves this process, a helper that outlives the daemon, from the service to a scope of its own. Otherwise systemd
/// reports an unclean termination at each restart. At a shutdown the scope stays, because the daemon still needs it.
pub(crate) fn leave_unit(helper: &str) {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if !cgroups.lines().any(|line| line.ends_with(&format!("/{UNIT}"))) {
        return;
    }
    let pid = std::process::id();
    let call = format!(
        "call org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager StartTransientUnit \
         ssa(sv)a(sa(sv)) gaggle-{helper}-{pid}.scope fail 2 PIDs au 1 {pid} DefaultDependencies b false 0"
    );
    // The helper works either way, so it neither waits nor minds a failure.
    _ = Command::new("setsid")
        .args(["--fork", "busctl"])
        .args(call.split(' '))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
}

/// Joins the cluster, starts or restarts the service, and waits until the node is ready.
pub(crate) async fn install(options: &UpOptions, args: &UpArgs) -> anyhow::Result<()> {
    ensure!(nix::unistd::geteuid().is_root(), "--service needs root: run `sudo gaggle up --service`");
    ensure!(
        Path::new("/run/systemd/system").is_dir(),
        "--service needs systemd, which does not run here: have your service manager run `gaggle up`"
    );
    let (dir, program) = (&options.data_dir, std::env::current_exe()?);
    let unit = render(&program, dir, args.verbose)?;
    ensure!(
        !Path::new(UNIT_FILE).exists() || is_installed_for(dir),
        "{UNIT_FILE} exists, but was not written by this command for {}: give its --data-dir, or run \
         `systemctl disable --now gaggle` and delete the file",
        dir.display()
    );
    if program.ancestors().any(|path| path.metadata().is_ok_and(|about| about.uid() != 0)) {
        let program = program.display();
        tell(Milestone::Problem(format!(
            "the service runs {program} as root, and another user can replace it. Safer: sudo install {program} \
             /usr/local/bin/, and run this again from there"
        )));
    }
    enrol(options).await?;
    saved_options::save(args, dir)?;
    std::fs::write(UNIT_FILE, unit).with_context(|| format!("cannot write {UNIT_FILE}"))?;
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", UNIT])?;
    systemctl(&["restart", UNIT])?;
    await_ready(options).await?;
    say("It runs as a service and starts at boot. Its log: journalctl -u gaggle");
    Ok(())
}

/// Puts the cluster's key into the data directory, which a running service has locked.
async fn enrol(options: &UpOptions) -> anyhow::Result<()> {
    let dir = &options.data_dir;
    if !is_installed_for(dir) || matches!(property("ActiveState")?.as_str(), "inactive" | "failed") {
        return join::enrol(options, &tell).await.map(drop);
    }
    if let Some(code) = invitee::given(options)? {
        if invitee::is_redeemed(dir, &code)? {
            return Ok(());
        }
    } else {
        let keys = join::candidates(options)?;
        if peek_key(dir).is_some_and(|own| keys.is_empty() || keys.contains(&own)) {
            return Ok(());
        }
        ensure!(
            peek_remembered(dir).peers.is_empty() || new_key::concerns(options, &keys).await?,
            "the service belongs to another cluster. Leave the passphrase out to stay in it, or run `gaggle reset` first"
        );
    }
    systemctl(&["stop", UNIT])?;
    let enrolled = join::enrol(options, &tell).await.map(drop);
    if enrolled.is_err() {
        systemctl(&["start", UNIT])?;
    }
    enrolled
}

async fn await_ready(options: &UpOptions) -> anyhow::Result<()> {
    let place = Place { data_dir: Some(options.data_dir.clone()), kubeconfig: None };
    let expects_peers = options.passphrase.is_some() || !options.peers.is_empty();
    let (started, mut answered) = (Instant::now(), None);
    loop {
        if matches!(property("SubState")?.as_str(), "failed" | "auto-restart" | "dead") {
            systemctl(&["disable", "--now", UNIT])?;
            bail!(
                "the service failed to start and was disabled. `journalctl -u gaggle` or `gaggle doctor` says why"
            );
        }
        let status = fetch_status(&place).await.unwrap_or_default();
        let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
        let name = peek_remembered(&options.data_dir).name;
        let own = nodes.iter().find(|node| node["name"] == name.as_str());
        let is_ready = status["quorum"] == true && own.is_some_and(|node| node["ready"] == true);
        let is_alone = expects_peers && nodes.len() == 1;
        if is_ready && (!is_alone || answered.get_or_insert_with(Instant::now).elapsed() > join::ALONE_AFTER)
        {
            let data_dir = options.data_dir.clone();
            tell(Milestone::Ready { name, nodes: nodes.len(), data_dir });
            if is_alone {
                tell(Milestone::Problem(join::found_nobody(options)));
            }
            return Ok(());
        }
        if started.elapsed() > READY_WITHIN + join::ALONE_AFTER {
            let reasons = [own.and_then(|node| node["problem"].as_str()), status["waiting"].as_str()];
            let why =
                reasons.into_iter().flatten().find(|why| !why.is_empty()).unwrap_or("it is still starting");
            tell(Milestone::Problem(format!("the node is not ready yet: {why} (see `gaggle doctor`)")));
            return Ok(());
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

async fn fetch_status(place: &Place) -> Option<Value> {
    let connection = Connection::open(place).await.ok()?;
    connection.get("/gaggle/v1/status", JSON).await.ok()
}

/// Refuses to create a cluster as a service, which `--service` does before. The unit outlasts a `down` from another machine.
pub(crate) fn require_cluster(options: &UpOptions) -> Result<(), Excluded> {
    let has_key = options.passphrase.is_some() || options.data_dir.join("cluster.key").exists();
    if has_key || std::env::var_os(SERVICE_VARIABLE).is_none() {
        return Ok(());
    }
    let remedy = "`gaggle down` removes this service, and `gaggle up --service --ask` joins a cluster";
    Err(Excluded(format!("this node has left its cluster. {remedy}")))
}

/// Stops and removes the service if it is this data directory's.
pub(super) fn remove(dir: &Path) -> anyhow::Result<()> {
    if is_installed_for(dir) {
        systemctl(&["disable", "--now", UNIT])?;
        std::fs::remove_file(UNIT_FILE).with_context(|| format!("cannot remove {UNIT_FILE}"))?;
        systemctl(&["daemon-reload"])?;
        say("removed the service; `gaggle up --service` installs it again");
    }
    Ok(())
}

fn is_installed_for(dir: &Path) -> bool {
    let unit = std::fs::read_to_string(UNIT_FILE).unwrap_or_default();
    data_dir_argument(dir).is_ok_and(|argument| unit.contains(&argument))
}

fn render(program: &Path, dir: &Path, verbose: u8) -> anyhow::Result<String> {
    // The leading colon turns off the expansion of `$`.
    let command =
        format!(":{} up {}{}", quote(program)?, data_dir_argument(dir)?, " -v".repeat(verbose.into()));
    Ok(include_str!("gaggle.service")
        .replace("@VARIABLE@", SERVICE_VARIABLE)
        .replace("@EXCLUDED@", &EXCLUDED.to_string())
        .replace("@COMMAND@", &command))
}

fn data_dir_argument(dir: &Path) -> anyhow::Result<String> {
    Ok(format!("--data-dir {}", quote(&dir.components().collect::<std::path::PathBuf>())?))
}

/// A path as one word of a unit's command line.
fn quote(path: &Path) -> anyhow::Result<String> {
    let text = path.to_str().filter(|text| !text.contains(char::is_control));
    let text =
        text.with_context(|| format!("a service cannot use {path:?}: choose a path of printable UTF-8"))?;
    Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%")))
}

fn property(name: &str) -> anyhow::Result<String> {
    systemctl(&["show", "--value", "--property", name, UNIT])
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("systemctl").args(arguments).output().context("cannot run systemctl")?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`systemctl {}` failed: {}", arguments.join(" "), complaint.trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_text_in_the_unit() {
        let unit = render(Path::new("/opt/my tools/gaggle"), Path::new(r#"/d/50% "$HOME"\/"#), 1).unwrap();
        let command = r#"ExecStart=:"/opt/my tools/gaggle" up --data-dir "/d/50%% \"$HOME\"\\" -v"#;
        assert!(unit.lines().any(|line| line == command) && !unit.contains('@'), "{unit}");
        assert!(render(Path::new("/gaggle"), Path::new("/d\nExecStartPre=/x"), 0).is_err());
    }
}
