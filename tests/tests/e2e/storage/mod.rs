//! Shared volumes and stored logs, on nodes with private disks.

pub(crate) mod backup;
mod faults;
mod model;
mod mounts;
mod placement;
mod room;
mod sharing;
mod transfer;
mod undo;

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Outcome, Up, poll};
use gaggle_lab::testing::kube::SOON;
use std::fs;
use std::path::PathBuf;

pub(crate) fn volumes_serve_pods_and_the_command_line(bench: &Bench) -> Result<()> {
    disks_are_private(bench)?;
    bench.desktop(1).gaggle("volume create data")?.ok()?;
    transfer::a_tree_goes_in_and_comes_out(bench)?;
    transfer::no_path_leads_outside(bench)?;
    transfer::access_follows_rbac(bench)?;
    mounts::ordinary_programs_work(bench)?;
    mounts::a_series_of_small_files_is_seen_at_once(bench)?;
    mounts::parallel_appends_lose_no_line(bench)?;
    sharing::pods_share_files(bench)?;
    mounts::durability_at_the_end_loses_no_file(bench)?;
    undo::snapshots_and_deleted_volumes_are_restored(bench)?;
    mounts::a_full_volume_stops_the_writer(bench)
}

fn disks_are_private(bench: &Bench) -> Result<()> {
    let look = format!("ls -A '{}'", bench.desktop(1).data_dir().display());
    ensure!(bench.desktop(1).exec(&look)?.ok()?.contains("node.key"));
    ensure!(bench.desktop(2).exec(&look)?.ok()?.is_empty(), "d2 sees the disk of d1");
    Ok(())
}

/// Runs a script in a node's home directory, where `gaggle` talks to that node's daemon.
fn at_home(node: &Desktop, script: &str) -> Result<Outcome> {
    node.exec(&format!("set -e; cd; export GAGGLE_DATA_DIR='{}'\n{script}", node.data_dir().display()))
}

/// Whether ROOT files bypass the page cache, which needs Linux 6.6.
pub(crate) fn has_direct_reads(node: &Desktop) -> Result<bool> {
    let release = node.exec("uname -r")?.ok()?;
    let version: Vec<u32> = release.split(['.', '-']).take(2).map(str::parse).collect::<Result<_, _>>()?;
    Ok(version >= vec![6, 6])
}

fn pieces(node: &Desktop) -> Result<Vec<PathBuf>> {
    fs::read_dir(node.data_dir().join("storage/pieces"))?.map(|entry| Ok(entry?.path())).collect()
}

/// A daemon that collects garbage after so many seconds.
fn with_grace(seconds: u64) -> Up {
    Up { environment: vec![("GAGGLE_STORAGE_GRACE".into(), seconds.to_string())], ..Up::default() }
}

fn contains(text: String, wanted: &str) -> Result<()> {
    ensure!(text.contains(wanted), "expected {wanted:?} in: {text}");
    Ok(())
}

#[track_caller]
fn eventually_says(node: &Desktop, command: &str, wanted: &str) -> Result<()> {
    poll(SOON, &format!("`gaggle {command}`"), || contains(node.gaggle(command)?.ok()?, wanted).map(Some))
}
