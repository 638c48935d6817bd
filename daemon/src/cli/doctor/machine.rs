//! Checks of the kernel, disk, clock and ports of this machine.

use super::{Finding, Verdict};
use crate::node::options::UpOptions;
use k8s_openapi::jiff::Timestamp;
use nix::libc;
use std::fs::File;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;

const MIB: u64 = 1 << 20;
/// The Raft log, the object database and their compaction need this much.
const MIN_FREE_BYTES: u64 = 256 * MIB;
/// With less, shared volumes and pods' files have little room.
const LOW_FREE_BYTES: u64 = 2048 * MIB;
/// 2025-01-01: a clock before this has lost its battery.
const EARLIEST_SECONDS: i64 = 1_735_689_600;
pub(crate) const SYNCHRONISE: &str = "sudo timedatectl set-ntp true";

pub(crate) fn fuse() -> Finding {
    let supported = gaggle_storage::mount::check_support();
    let supported = supported.map_err(|remedy| format!("pods cannot mount shared volumes: {remedy}"));
    Finding::of("fuse", supported.map(|()| "pods can mount shared volumes".into()))
}

pub(super) async fn network() -> Finding {
    let tunnel = |()| match File::options().read(true).write(true).open("/dev/net/tun") {
        Ok(_) => Ok("nftables and TUN devices work".into()),
        Err(error) => Err(format!("cannot open /dev/net/tun ({error}); run `sudo modprobe tun`")),
    };
    let supported = gaggle_network::Network::check_support().await.and_then(tunnel);
    Finding::of("nft", supported.map_err(|why| format!("pods get no pod network, Services or DNS: {why}")))
}

/// The data directory, or the directory in which it will be created.
pub(crate) fn nearest_existing(dir: &Path) -> &Path {
    dir.ancestors().find(|path| path.exists()).unwrap_or(dir)
}

pub(super) fn disk(data_dir: &Path) -> Finding {
    let dir = nearest_existing(data_dir);
    let free = || -> std::io::Result<u64> {
        let mut file = tempfile::tempfile_in(dir)?;
        file.write_all(&[0; 4096])?;
        file.sync_all()?;
        let space = nix::sys::statvfs::statvfs(dir)?;
        Ok(space.blocks_available().saturating_mul(space.fragment_size()))
    };
    let (shown, remedy) = (dir.display(), "free some space, or choose another --data-dir");
    match free() {
        Err(error) => {
            Verdict::Fail.on("disk", format!("cannot write to {shown} ({error}): check its owner, {remedy}"))
        }
        Ok(free) if free < LOW_FREE_BYTES => {
            let verdict = if free < MIN_FREE_BYTES { Verdict::Fail } else { Verdict::Warn };
            verdict.on("disk", format!("only {} MiB free in {shown}: {remedy}", free / MIB))
        }
        Ok(free) => Verdict::Ok.on("disk", format!("{} GiB free in {shown}", free / MIB / 1024)),
    }
}

pub(super) fn clock() -> Finding {
    let now = Timestamp::now();
    if now.as_second() < EARLIEST_SECONDS {
        return Verdict::Fail.on("clock", format!("it says {now:.0}: run `{SYNCHRONISE}`"));
    }
    // SAFETY: all zeroes are a valid `timex`, and with no mode bits set the call only reads.
    match unsafe { libc::adjtimex(&mut std::mem::zeroed()) } {
        -1 | libc::TIME_ERROR => Verdict::Warn.on("clock", format!("not synchronised: run `{SYNCHRONISE}`")),
        _ => Verdict::Ok.on("clock", "synchronised"),
    }
}

/// Only meaningful while no daemon runs. The data port is left out, because the daemon takes another if need be.
pub(crate) fn ports(options: &UpOptions) -> Finding {
    let wanted = [(options.listen, "--listen"), (options.api_listen, "--api-listen")];
    let free = wanted.iter().try_for_each(|(address, option)| {
        TcpListener::bind(address).map(drop).map_err(|error| {
            format!(
                "cannot listen on {address} ({error}): stop the program that `ss -tlnp` shows there, or choose another \
                 address with {option}"
            )
        })
    });
    Finding::of("ports", free.map(|()| format!("{} and {} are free", options.listen, options.api_listen)))
}
