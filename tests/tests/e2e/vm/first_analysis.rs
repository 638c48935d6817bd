//! docs/first-analysis.md, followed by a user without sudo on a node from the `.deb`.

use super::guest::{Guest, build_image_and_package};
use crate::guide::{first_analysis::follow, read_page};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::on_bench;
use gaggle_tests::package_proxy::PackageProxy;
use std::path::Path;
use std::time::Duration;

/// The first block installs Python and its packages on the emulated CPU.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(2400);
/// This machine may reach the indexes only through a mirror with an authority of its own.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

#[test]
fn full_a_user_without_sudo_follows_the_guide() -> Result<()> {
    let dist = tempfile::tempdir()?;
    let package = build_image_and_package(dist.path())?;
    let page = read_page("first-analysis.md")?
        .replace("gaggle map --local", "gaggle map")
        .replace("[node local]", "[node vm]");
    let lines: Vec<_> = page.lines().filter(|line| !line.starts_with("starting a private node")).collect();
    on_bench(1, |bench| {
        let proxy = PackageProxy::start(bench)?;
        let vm = Guest::boot(bench)?;
        vm.install(&package)?;
        vm.upload(Path::new(AUTHORITIES), AUTHORITIES)?;
        vm.run("useradd -m -s /bin/bash ann; sudo gaggle up --service; sudo gaggle kubeconfig --login ann")?;
        let as_ann = |script: &str| vm.run_as("ann", script, BLOCK_TIMEOUT);
        ensure!(as_ann("sudo -n true").is_err() && as_ann("docker ps").is_err(), "ann has privileges");
        follow(&lines.join("\n"), &proxy, as_ann).with_context(|| vm.report())
    });
    Ok(())
}
