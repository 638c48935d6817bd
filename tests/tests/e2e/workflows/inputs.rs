//! Where inputs come from and where they end up: volumes, keys, logs, results and Git.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Image};
use gaggle_tests::script::{Line, line, play, refused};
use std::path::Path;
use std::process::Command;

const STEPS: &[Line] = &[
    line("kubectl apply -f git.yaml && ./argo submit inputs.yaml result.yaml", &[]),
    line("kubectl get pod git", &["1/1"]),
    line(
        "./argo submit --from wftmpl/git --name git --log || ./argo get git",
        &["cloned last sub side side pulled first"],
    ),
    refused(
        "./argo submit --from wftmpl/git --name typo -p revision=sied --watch",
        &["inputs.artifacts.branch.git", "couldn't find remote ref sied"],
    ),
    line(
        "./argo wait inputs; ./argo get inputs; ./argo logs inputs | cut -c-200",
        &["found pt>30 muon mu e mu e tau staged warned"],
    ),
    line(
        "./argo cp inputs logs --artifact-name main-logs --path {templateName} && test ! -e logs/print && cat logs/stage/main.log",
        &["staged\n", "warned\n"],
    ),
    line(
        "./argo wait result && kubectl logs -l workflows.argoproj.io/workflow=result --tail=4 | wc -lc | xargs",
        &["4 34391"],
    ),
    line("./argo delete inputs result git typo && kubectl delete -f git.yaml", &[]),
];

/// Copies the machine's Git and its libraries.
const COPY_GIT: &str = r#"
    core=$(/usr/bin/git --exec-path)
    programs="/usr/bin/git $core/git-remote-http $core/git-daemon"
    cp -L --parents $programs $(ldd $programs | grep -o '/[^ ]*\.so[^ ]*' | sort -u) $core/git-submodule $core/git-sh-* .
    ln -s /usr/bin/git ".$core/git"; ln -s git ".$core/git-upload-pack""#;

pub(super) fn inputs_arrive(bench: &Bench, dir: &Path) -> Result<()> {
    let over = bench.layout().dir.join("git");
    std::fs::create_dir(&over)?;
    let copied = Command::new("sh").args(["-ec", COPY_GIT]).current_dir(&over).output()?;
    ensure!(copied.status.success(), "cannot copy Git: {}", String::from_utf8_lossy(&copied.stderr));
    let image = Image { over: Some(over), ..Image::named(&["buildpack-deps:bookworm-scm"]) };
    bench.desktop(1).load(&bench.image(&image)?)?;
    play(bench.desktop(3), dir, STEPS)
}
