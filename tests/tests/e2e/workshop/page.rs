//! Runs the commands of docs/workshop.md as they are written, and on the laptops those that `gaggle invite` prints.

use super::{AFTER_THE_GUESTS, inputs, map_without_the_guests, shows, switch_on_behind_nat};
use crate::guide::{read_page, script, wait_for_line};
use crate::image_stores::{install_new_docker, switch_engine};
use crate::workflows::lesson;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, with_bench};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::script::play;
use serde_json::json;
use std::time::Duration;

const NODES: usize = 6;
/// Its guest runs in a container.
const MAC: usize = 6;
const LOADS_WITHIN: Duration = Duration::from_secs(300);
/// What docs/lesson.md says to change for confined nodes.
const WITHOUT_HOST_PATHS: &str = "sed -i /storageClassName/d *minikube__pvc.yaml && \
    sed -i '/hostPath:/,+2c\\      persistentVolumeClaim: {claimName: task-pv-claim}' *minikube__argo-wf-volume.yaml";

fn run(node: &Desktop, commands: &str) -> Result<String> {
    node.start(&script(node, commands))?
        .wait(LOADS_WITHIN)?
        .with_context(|| format!("timed out: {commands}"))?
        .ok()
}

fn start_daemon(node: &Desktop, command: &str) -> Result<()> {
    node.daemon().start(&["bash", "-c", &script(node, command)], &[])
}

/// Types a slide's commands on the laptops. The nodes share this machine's programs, so no package is installed.
fn join(bench: &Bench, slide: &str) -> Result<()> {
    let (native, container) = slide.split_once("\n\n").context("the slide has two parts")?;
    let commands = |part: &'_ str| {
        part.lines().filter_map(|line| Some(line.strip_prefix("  ")?.to_owned())).collect::<Vec<_>>()
    };
    let native = commands(native);
    let (download, up) = native.first().zip(native.last()).context("no commands for Linux")?;
    run(bench.desktop(2), &format!("{download} && dpkg-deb --info gaggle_*.deb"))?;
    let guessed = bench.desktop(2).exec(&download.replace("/gaggle_", "x/gaggle_"))?;
    ensure!(guessed.refused()?.contains("404"), "a download needs the token");
    bench.each_of(&Vec::from_iter(2..MAC), |laptop| start_daemon(laptop, up))?;
    run(bench.desktop(MAC), &commands(container).join("\n")).map(drop)
}

#[test]
fn full_a_workshop_runs_as_its_page_says() -> Result<()> {
    let page = read_page("workshop.md")?;
    let blocks: Vec<_> =
        page.split("```sh\n").skip(1).filter_map(|rest| Some(rest.split_once("```")?.0)).collect();
    let [up, invite, status, accounts, end] = blocks[..] else {
        anyhow::bail!("the page has other commands: {blocks:?}")
    };
    let new_docker = install_new_docker()?;
    let packages = tempfile::tempdir()?;
    crate::install::package_with(packages.path(), "")?;
    with_bench(BenchConfig { switched_on: false, ..BenchConfig::desktops(NODES) }, |bench| {
        let (host, mac) = (bench.desktop(1), bench.desktop(MAC));
        switch_on_behind_nat(bench)?;
        // Docker 20.10 cannot start a privileged container on a machine that itself lacks a capability.
        switch_engine(mac, &new_docker)?;
        start_daemon(host, up)?;
        wait_for_line(bench, host, "d1 is ready")?;
        run(host, &format!("mkdir target; ln -s '{}' target/dist", packages.path().display()))?;
        let serving = host.start(&script(host, invite))?;
        serving.wait_for("docker rm", SOON)?;
        ensure!(!serving.stderr().contains("not confined"), "{}", serving.stderr());
        join(bench, &serving.stdout())?;
        let room = json!({"roster": 1, "essential_relays": ["d1"]});
        shows(bench, host, NODES, &room)?;
        ensure!(run(host, status)?.contains("1 of 1 hosts and 5 guests are up"));
        ensure!(run(host, accounts)?.contains("attendees/attendee-30.kubeconfig"));
        ensure!(mac.docker("exec gaggle gaggle get secrets -A")?.refused()?.contains("User \"guest-"));

        mac.docker("stop gaggle")?.ok()?;
        let stopped = mac.docker("logs gaggle")?;
        ensure!(stopped.stderr.contains("switched off; the cluster remembers"), "{stopped}");
        mac.docker("start gaggle")?.ok()?;
        shows(bench, host, NODES, &room)?;

        host.make_kubeconfig()?;
        let kubeconfig = std::fs::read(host.kubeconfig_file())?;
        bench.each(|node| Ok(std::fs::write(node.kubeconfig_file(), &kubeconfig)?))?;
        lesson::run_without_buckets(bench, WITHOUT_HOST_PATHS)?;
        // The lesson has changed the default namespace.
        std::fs::write(host.kubeconfig_file(), &kubeconfig)?;

        let dir = inputs(bench)?;
        host.load(&bench.image(&Image::named(&["laptop:1"]))?)?;
        host.gaggle(&format!("volume create data && gaggle volume put '{}/inputs' data:", dir.display()))?
            .ok()?;
        let in_container = mac.docker("exec gaggle hostname")?.ok()?.trim().to_owned();
        map_without_the_guests(bench, &dir, &[2, 3, MAC], &[in_container])?;
        play(host, &dir, AFTER_THE_GUESTS)?;

        run(host, &format!("{} --yes", end.trim()))?;
        host.exec("gaggle get pods --kubeconfig ~/attendees/attendee-01.kubeconfig")?.refused()?;
        crate::rekey::wait_until_locked_out(bench, bench.desktop(4))
    });
    Ok(())
}
