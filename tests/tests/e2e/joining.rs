//! Joining as people do it: retyped and mistyped passphrases, firewalls, extra interfaces, and starting over.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench, on_cluster};
use gaggle_lab::testing::kube::{SOON, pod_on};

const GENERATED: &str = "marble-tunnel-orchard-velvet-harbor-quiz";
const SPACED: &str = "marble tunnel orchard velvet harbor quiz";

#[track_caller]
fn says(bench: &Bench, node: &Desktop, passphrases: &[&str]) -> Result<()> {
    bench.eventually(SOON, &format!("{} to say {passphrases:?}", node.name()), || {
        let log = node.daemon_log();
        Ok(passphrases.iter().all(|passphrase| log.contains(passphrase)))
    })
}

#[test]
fn a_mistyped_passphrase_is_pointed_out_and_gives_way_and_reset_starts_over() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        two.exec(
            "ip link add virbr0 type bridge && ip addr add 10.0.0.1/24 dev virbr0 && ip link set virbr0 up",
        )?
        .ok()?;
        one.start_daemon(&Up::passphrase(GENERATED))?;
        two.start_daemon(&Up::passphrase("marble-tunnel-orchad-velvet-harbor-quiz"))?;
        says(
            bench,
            two,
            &["word 3 of", "is ready", "no other node found", "ufw allow", "firewall-cmd", "--peer"],
        )?;
        ensure!(!two.daemon_log().contains("orchad"), "a word of the passphrase is in the log");
        two.stop_daemon()?;
        two.start_daemon(&Up::passphrase("\u{feff}Marble  tunnel orchard velvet harbor quiz\r\n"))?;
        let joined = bench.assembled(&[1, 2])?;
        ensure!(joined.nodes[1].addresses[0] == two.address().to_string(), "{joined:?}");
        ensure!(one.gaggle("status")?.ok()?.contains("no more nodes may fail"));
        ensure!(one.gaggle("status -o json")?.json()?["may_fail"] == 0);

        one.run_pod(&pod_on("sleeper", Some("d2"), "busybox", "sleep 1000"), "Running")?;
        two.kill_daemon()?;
        let said = two.gaggle("up velvet-thunder-orchid-basalt-nimble-harbor")?.refused()?;
        ensure!(said.contains("another cluster") && said.contains("gaggle reset"), "{said}");
        ensure!(
            two.gaggle("reset")?.refused()?.contains("--yes") && two.data_dir().join("cluster.key").exists()
        );
        // What is mounted below the data directory is not the node's to delete.
        let data = two.data_dir().display().to_string();
        two.exec(&format!(
            "cd; mkdir -p nas {data}/pods/x && touch nas/thesis && mount --bind nas {data}/pods/x"
        ))?
        .ok()?;
        two.gaggle("reset --yes")?.ok()?;
        two.exec("test -e ~/nas/thesis && ! ip link show gg-tun")?.ok()?;
        let left = two.exec(&format!("ls -A {data}"))?.ok()? + &two.docker("ps -aq")?.ok()?;
        ensure!(left.trim() == "lock", "{left}");
        Ok(())
    });
}

#[test]
fn a_lone_cluster_with_objects_does_not_give_way_and_reset_stops_its_daemon() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        node.write("precious")?;
        node.stop_daemon()?;
        ensure!(node.gaggle(&format!("up {GENERATED}"))?.refused()?.contains("another cluster"));
        node.restart_daemon()?;
        let before = bench.assembled(&[1])?;
        node.get("configmap", "precious")?;
        node.gaggle("reset --yes")?.ok()?;
        node.daemon().wait_end(SOON)?;
        node.start_daemon(&Up::passphrase(GENERATED))?;
        ensure!(bench.assembled(&[1])?.cluster != before.cluster);
        Ok(())
    });
}

#[test]
fn full_every_spelling_joins() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        let own = "walnut glacier trumpet saddle orchid pepper";
        one.start_daemon(&Up::passphrase(own))?;
        two.start_daemon(&Up::bare().arg(own.replacen(' ', "  ", 1)))?;
        bench.assembled(&[1, 2])?;
        bench.each(|node| node.gaggle("reset --yes")?.ok().and_then(|_| node.daemon().wait_end(SOON)))?;

        one.start_daemon(&Up::passphrase(GENERATED))?;
        let utf16: Vec<u8> =
            format!("\u{feff}{GENERATED}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let file = two.dir().join("typed");
        let padded = format!("  {} \n\n", SPACED.replace(' ', "  "));
        let wrapped = format!("sudo gaggle up {}", GENERATED.replacen('-', "-\n", 1));
        for typed in [SPACED.as_bytes(), padded.as_bytes(), wrapped.as_bytes(), &utf16] {
            std::fs::write(&file, typed)?;
            two.start_daemon(&Up::bare().arg(format!("--passphrase-file={}", file.display())))?;
            bench.assembled(&[1, 2])?;
            two.gaggle("reset --yes")?.ok()?;
            two.daemon().wait_end(SOON)?;
        }
        Ok(())
    });
}

#[test]
fn full_a_cluster_created_with_an_unusual_spelling_keeps_its_key() {
    // The key that earlier releases stretch from `SPACED`.
    const KEY: &str = "92f32e4b0c430df304a239693b4a6e9a1feeec5b646c7eb76b418e0d75c913e9";
    on_bench(3, |bench| {
        let (old, early, late) = (bench.desktop(1), bench.desktop(2), bench.desktop(3));
        early.start_daemon(&Up::passphrase(SPACED))?;
        let alone = bench.assembled(&[2])?;
        let key =
            (0..32).map(|at| u8::from_str_radix(&KEY[2 * at..][..2], 16)).collect::<Result<Vec<_>, _>>()?;
        let belongs = br#"{"layout": 1, "cluster": "74ffb797794a19ed"}"#;
        for (name, bytes) in [("lock", &[][..]), ("cluster.key", &key), ("cluster.json", belongs)] {
            std::fs::write(old.data_dir().join(name), bytes)?;
        }
        old.start_daemon(&Up::passphrase(SPACED))?;
        ensure!(bench.assembled(&[1, 2])?.cluster != alone.cluster);
        late.start_daemon(&Up::passphrase(SPACED))?;
        bench.assembled(&[1, 2, 3])?;
        ensure!(!late.daemon_log().contains("restarting to join"), "{}", late.daemon_log());
        ensure!(std::fs::read(late.data_dir().join("cluster.key"))? == key);
        ensure!(late.gaggle("status -o json")?.json()?["may_fail"] == 1);
        Ok(())
    });
}
