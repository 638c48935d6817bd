//! docs/troubleshooting.md.

use super::page::{blocks, check_shown};
use super::{read_page, run_block};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_lab::testing::kube::SOON;

/// The mistake behind each text block of the page, in their order.
const MISTAKES: [&str; 8] = [
    "echo 1 > a.txt; echo 2 > cuts.cfg; GAGGLE_DATA_DIR=$PWD/none gaggle map --image busybox -o out a.txt -- cat {input}",
    "setpriv --reuid daemon --regid daemon --clear-groups /proc/self/fd/9 status 9< \"$(command -v gaggle)\"",
    "gaggle map --image busybox -o out a.txt -- cat cuts.cfg {input}",
    "gaggle map --image busybox -o out a.txt -- sh -c 'sort {input} > histos.txt; : {output}'",
    "gaggle map --image busybox --memory 16Mi -o out a.txt -- tail /dev/zero {input}",
    "gaggle map --image registry.invalid/analysis:1 -o out a.txt -- cat {input}",
    "map() { gaggle map --image busybox --include cuts.cfg -o again a.txt -- cat cuts.cfg {input}; }; map; echo 3 > cuts.cfg; map",
    "gaggle map --image busybox -o out a.txt -- tac {input}",
];

/// The cluster has the nodes 1 and 2. It ends without quorum.
pub(super) fn messages_and_remedies_are_real(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let mut mistakes = MISTAKES.iter();
    for (language, text) in blocks(&read_page("troubleshooting.md")?) {
        if language == "sh" {
            run_block(node, text)?;
            continue;
        }
        let mistake = mistakes.next().with_context(|| format!("nothing provokes {text}"))?;
        if mistakes.len() == 0 {
            bench.desktop(2).crash()?;
            bench.eventually(SOON, "no quorum", || Ok(!node.kubectl("get --raw /readyz")?.success()))?;
        }
        check_shown(text, &run_block(node, &format!("set +e; unset KUBECONFIG; {mistake}"))?)?;
    }
    ensure!(mistakes.len() == 0, "the page lacks a message");
    Ok(())
}
