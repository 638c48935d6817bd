//! The dashboard in headless Chromium, which runs on the first node. The steps are in `tests/clients/dashboard`.

use crate::skim;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Running, on_bench, on_cluster, poll};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(400);

fn browse(bench: &Bench, script: &str, arguments: &str) -> Result<Running> {
    let node = bench.desktop(1);
    node.make_kubeconfig()?;
    let script = crate::python::clients().join("dashboard").join(script);
    node.start(&format!("cd && exec /usr/bin/python3 -Bu '{}' {arguments}", script.display()))
}

fn finish(browser: Running) -> Result<()> {
    let ran = browser.wait(PATIENCE)?.context("the browser takes too long")?;
    ensure!(ran.success() && ran.stdout.ends_with("done\n"), "{}\n{}", ran.stdout, ran.stderr);
    print!("{}", ran.stdout);
    Ok(())
}

/// From a computer that is not a node, where nothing else listens on the port.
fn the_lessons_port_forward_leads_to_it(bench: &Bench) -> Result<()> {
    let mut forward = bench.visitor("exec kubectl -n argo port-forward deployment/argo-server 2746:2746")?;
    forward.env("KUBECONFIG", bench.desktop(1).kubeconfig_file());
    let forward = Running::start(forward)?;
    forward.wait_for("Forwarding from 127.0.0.1:2746", Duration::from_secs(60))?;
    let curl = "curl -sSk --noproxy '*' https://localhost:2746/{,dashboard/k8s/api/v1/pods}";
    let answers = Running::start(bench.visitor(curl)?)?.wait(PATIENCE)?.context("no answer")?.ok()?;
    ensure!(answers.contains("<title>gaggle</title>") && answers.contains("Unauthorized"), "{answers}");
    let others = bench.desktop(1).kubectl("-n argo get deployment argo-server")?.refused()?;
    ensure!(others.contains("not found"), "only port-forward sees the stand-in: {others}");
    Ok(())
}

#[test]
fn the_dashboard_works_in_a_browser_and_adds_no_rights() {
    on_cluster(1, |bench| {
        finish(browse(bench, "tour.py", "")?)?;
        the_lessons_port_forward_leads_to_it(bench)
    });
}

#[test]
fn full_the_dashboard_warns_of_a_crowded_disk() {
    on_bench(1, |bench| {
        bench.desktop(1).small_disk(100)?;
        bench.up()?;
        finish(browse(bench, "crowded.py", "")?)
    });
}

#[test]
fn full_the_dashboard_shows_the_skim_and_a_lost_node() {
    on_bench(3, |bench| {
        let (data, _) = skim::generate(bench, 36)?;
        bench.up()?;
        let (node, example) = (bench.desktop(1), skim::root().join("examples/skim"));
        for command in [
            format!("image load '{}'", skim::scratch().join("image.tar").display()),
            "volume create skim".into(),
            format!("volume put '{}/' skim:data/", data.display()),
            format!("volume put '{}/skim.py' skim:work/", example.display()),
        ] {
            node.gaggle(&command)?.ok()?;
        }
        let browser = browse(bench, "skim.py", &format!("'{}/skim.yaml'", example.display()))?;
        let asks =
            || Ok((browser.stdout().contains("kill d3") || !browser.stderr().is_empty()).then_some(()));
        poll(PATIENCE, "the skim to be under way", asks)?;
        bench.desktop(3).power_cut()?;
        finish(browser)
    });
}

#[test]
fn full_the_dashboard_shows_a_member_a_run_through_two_power_cuts() {
    on_cluster(3, |bench| {
        let browser = browse(bench, "outage.py", "")?;
        let asks = |words: &str| {
            let has_asked =
                || Ok((browser.stdout().contains(words) || !browser.stderr().is_empty()).then_some(()));
            poll(PATIENCE, words, has_asked)
        };
        asks("kill d3")?;
        bench.desktop(3).power_cut()?;
        asks("kill d2")?;
        bench.desktop(2).power_cut()?;
        asks("boot d2")?;
        bench.desktop(2).boot()?;
        finish(browser)
    });
}
