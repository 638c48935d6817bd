//! Nodes suspend, and magic packets wake them. The test plays their firmware: it freezes a node that asks for a suspend,
//! and thaws it when a packet with its address crosses the switch.

use super::{shows, sized_deployment};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Running, Up, eventually, on_bench, poll};
use gaggle_lab::testing::kube::{RECOVERS, SOON};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Prints the address in each well-formed magic packet.
const LISTEN: &str = r#"exec /usr/bin/python3 -uc '
import socket
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind(("", 9))
while packet := listener.recv(999):
    if packet == b"\xff" * 6 + packet[6:12] * 16: print(packet[6:12].hex(":"))'"#;
/// A real suspend and resume take no less.
const LEAST_SLEEP: Duration = Duration::from_secs(5);

struct Room<'a> {
    bench: &'a Bench,
    packets: Running,
    addresses: BTreeMap<usize, String>,
    /// When each fell asleep, and how much had been heard by then.
    asleep: BTreeMap<usize, (Instant, usize)>,
    /// Those whose firmware ignores packets.
    deaf: BTreeSet<usize>,
}

impl<'a> Room<'a> {
    /// Five nodes of one CPU each, of which the last two may sleep.
    fn start(bench: &'a Bench, after: &str) -> Result<Self> {
        let mut addresses = BTreeMap::new();
        for node in bench.desktops() {
            let mut up = Up::default().arg("--cpu=1");
            if node.index() > 3 {
                up = node.with_stand_ins(up.arg(format!("--sleep-after={after}")))?;
                node.set_owner_present(true)?;
                addresses.insert(node.index(), node.exec("cat /sys/class/net/eth0/address")?.ok()?);
            }
            node.start_daemon(&up)?;
        }
        bench.assembled(&[1, 2, 3, 4, 5])?;
        let packets = Running::start(bench.visitor(LISTEN)?)?;
        Ok(Self { bench, packets, addresses, asleep: BTreeMap::new(), deaf: BTreeSet::new() })
    }

    fn until(&mut self, what: &str, done: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        eventually(RECOVERS, what, || {
            std::thread::sleep(Duration::from_millis(300));
            for (index, address) in &self.addresses {
                let (node, heard) = (self.bench.desktop(*index), self.packets.stdout());
                if node.take_suspend_request() {
                    node.suspend()?;
                    self.asleep.insert(*index, (Instant::now(), heard.len()));
                }
                let is_called = |(since, before): &(Instant, usize)| {
                    since.elapsed() > LEAST_SLEEP && heard[*before..].contains(address)
                };
                if self.asleep.get(index).is_some_and(is_called) && !self.deaf.contains(index) {
                    self.asleep.remove(index);
                    node.resume()?;
                }
            }
            done(self)
        })
    }

    fn fall_asleep(&mut self) -> Result<()> {
        self.bench.each_of(&[4, 5], |node| node.set_owner_present(false))?;
        self.until("two nodes to suspend", |room| Ok(room.asleep.len() == 2))?;
        // If one of them was the leader, an election follows.
        poll(SOON, "the other three to have quorum", || {
            let status = self.bench.desktop(1).status()?;
            ensure!(status.quorum && status.roster == 3, "{status:?}");
            Ok(Some(()))
        })
    }

    /// Runs more pods than three nodes hold, and fewer than four do.
    fn overfill(&mut self) -> Result<()> {
        let first = self.bench.desktop(1);
        first.apply(&sized_deployment("work", 8, json!({"requests": {"cpu": "500m"}}))?.to_string())?;
        self.until(
            "all pods to run",
            |_| Ok(first.get("deployment", "work")?["status"]["readyReplicas"] == 8),
        )
    }
}

#[test]
fn pending_pods_wake_as_many_nodes_as_they_need() {
    on_bench(5, |bench| {
        let mut room = Room::start(bench, "10s")?;
        room.fall_asleep()?;
        room.until("status to show them", |_| {
            Ok(bench.desktop(1).gaggle("status")?.ok()?.matches("asleep").count() == 2)
        })?;
        ensure!(room.packets.stdout().is_empty(), "woken for nothing");
        room.overfill()?;
        let heard = room.packets.stdout();
        ensure!(heard.lines().collect::<BTreeSet<_>>().len() == 1 && room.asleep.len() == 1, "{heard}");
        Ok(())
    });
}

#[test]
fn full_a_node_that_does_not_wake_is_reported_and_another_is_tried() {
    on_bench(5, |bench| {
        let mut room = Room::start(bench, "10s")?;
        room.fall_asleep()?;
        room.deaf.insert(4);
        room.overfill()?;
        shows(bench.desktop(1), "describe node d4", &["WakeFailed", "Wake-on-LAN is enabled in its firmware"])
    });
}

#[test]
fn full_sleep_keeps_files_available() {
    on_bench(5, |bench| {
        let mut room = Room::start(bench, "10s")?;
        let first = bench.desktop(1);
        first.gaggle("volume create data")?.ok()?;
        // Some of so many files have both copies on the two nodes that sleep.
        let write = "for i in $(seq 40); do head -c 5000 /dev/urandom > $i; done; cat * | md5sum";
        bench.desktop(5).start_on_volume("write", "data", write)?;
        let written = first.log_of_succeeded("write")?;
        room.fall_asleep()?;
        first.start_on_volume("read", "data", "cat * | md5sum")?;
        ensure!(first.log_of_succeeded("read")? == written && room.packets.stdout().is_empty());

        // Two nodes are too few to survive a failure, and the one that went held the only awake copy of some files.
        bench.desktop(3).stop_daemon()?;
        let unavailable = || {
            let health = first.kubectl("get --raw /gaggle/v1/storage")?.json()?;
            anyhow::Ok(health["volumes"][0]["unavailable_bytes"].clone())
        };
        room.until("a node to wake", |room| Ok(room.asleep.len() < 2 && unavailable()? == 0))?;
        poll(SOON, "the files to be read again", || {
            Ok(first.start_on_volume("again", "data", "cat * | md5sum").ok())
        })?;
        ensure!(first.log_of_succeeded("again")? == written);
        Ok(())
    });
}
