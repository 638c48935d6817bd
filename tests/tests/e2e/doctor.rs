//! `gaggle doctor` on healthy and broken machines, and the API's certificate under strict verification.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, Outcome, Up, on_bench};
use gaggle_tests::client::Credentials;

/// Each pattern is a verdict, a subject and a text, all on one line of the output.
fn finds(outcome: &Outcome, patterns: &[(&str, &str, &str)]) -> Result<()> {
    for (verdict, subject, text) in patterns {
        let matches =
            |line: &str| line.split_whitespace().take(2).eq([*verdict, *subject]) && line.contains(text);
        ensure!(outcome.stdout.lines().any(matches), "no `{verdict} {subject} … {text}` in {outcome}");
    }
    ensure!(outcome.success() == patterns.iter().all(|(verdict, ..)| *verdict != "FAIL"), "{outcome}");
    Ok(())
}

/// As Python does by default from 3.13 on.
fn verify_strictly(node: &Desktop) -> Result<()> {
    let script = "import socket, ssl, sys
context = ssl.create_default_context(cadata=sys.stdin.read())
context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
context.wrap_socket(socket.create_connection(('127.0.0.1', 6443)), server_hostname='gaggle')";
    node.make_kubeconfig()?;
    let authority = String::from_utf8(Credentials::read(&node.kubeconfig_file())?.authority)?;
    node.exec_with(&format!("/usr/bin/python3 -c \"{script}\""), &authority)?.ok().map(drop)
}

#[test]
fn doctor_checks_a_machine_and_its_peers_with_and_without_a_daemon() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        let first = one.address().to_string();
        one.start_daemon(&one.with_own_clock(Up::default())?)?;
        bench.assembled(&[1])?;
        verify_strictly(one)?;
        let healthy = [("ok", "engine", "with a mount"), ("ok", "fuse", ""), ("ok", "nft", "")];
        let before_joining =
            [("WARN", "daemon", "not running"), ("ok", "ports", ""), ("ok", &first, "6443 (API)")];
        finds(&two.gaggle("doctor")?, &[healthy, before_joining].concat())?;
        ensure!(two.docker("ps -aq")?.ok()?.is_empty() && std::fs::read_dir(two.data_dir())?.count() == 0);

        two.start_daemon(&Up::default().arg("--data-port=7500"))?;
        bench.assembled(&[1, 2])?;
        finds(
            &two.gaggle("doctor")?,
            &[
                ("ok", "daemon", "quorum"),
                ("ok", "firewall", ""),
                ("ok", "pods", "cluster DNS, the API's Service, the LAN, node d1"),
                ("ok", "d1", "7474 (cluster), 7475 (data)"),
            ],
        )?;
        ensure!(!one.daemon_log().contains("another passphrase"), "a check was taken for a join");

        two.exec("iptables -I INPUT -p tcp --dport 7500 -j DROP")?.ok()?;
        one.set_clock(-600)?;
        let outcome = one.gaggle("doctor")?;
        finds(&outcome, &[("FAIL", "d2", "data port 7500"), ("FAIL", "d2", "ahead of this one")])?;
        ensure!(outcome.stdout.contains("ufw allow 7500/tcp"), "{outcome}");
        ensure!(
            two.gaggle("status -o json")?.json()?["tcp_ports"] == serde_json::json!([7474, 7500, 6443, 2746])
        );
        Ok(())
    });
}

#[test]
fn full_doctor_names_the_remedy_for_each_fault() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        let first = one.address().to_string();
        two.start_daemon(&Up::passphrase("velvet-thunder-orchid-basalt-nimble-harbor"))?;
        one.start_daemon(&Up::default())?;
        bench.assembled(&[1])?;
        bench.assembled(&[2])?;
        finds(&two.gaggle("doctor")?, &[("FAIL", &first, "another passphrase")])?;
        two.down_keeping_data()?;
        one.exec(
            "iptables -I INPUT -p udp --dport 5353 -j DROP && iptables -I INPUT -p tcp --dport 7474 -j DROP",
        )?
        .ok()?;
        finds(&two.gaggle("doctor")?, &[("WARN", "peers", "--peer")])?;
        finds(&two.gaggle(&format!("doctor --peer {first}"))?, &[("FAIL", &first, "cluster port 7474")])?;
        finds(&one.exec("gaggle doctor --data-dir ~/other")?, &[("FAIL", "ports", "--listen")])?;

        // As with the snap, the engine does not see the data directory.
        let broken = "cd; mkdir private && mount -t tmpfs -o size=1m tmpfs private \
             && mount --bind /bin/false /usr/sbin/nft && mount -t tmpfs tmpfs /dev && gaggle doctor --data-dir private/data";
        let faults = [
            ("FAIL", "engine", "mount"),
            ("FAIL", "fuse", "modprobe"),
            ("FAIL", "nft", ""),
            ("FAIL", "disk", "MiB"),
        ];
        finds(&two.exec(&format!("unshare --mount sh -c '{broken}'"))?, &faults)?;
        let absent =
            format!("DOCKER_HOST={}/none.sock gaggle doctor --data-dir ~/other", two.dir().display());
        finds(&two.exec(&absent)?, &[("FAIL", "engine", "install the package")])
    });
}
