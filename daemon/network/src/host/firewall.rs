//! Loading our nftables table, and the exceptions that it needs in the desktop's iptables chains.

use super::command::run;
use crate::rules::{PUBLISHED, TABLE};
use std::io;

/// An accept in our table does not undo a drop in Docker's or ufw's chains. Our table still filters this traffic.
/// The rules are spelled as `iptables -S` prints them.
fn exceptions() -> [String; 4] {
    [
        "FORWARD -i gg-+ -j ACCEPT".to_owned(),
        "FORWARD -o gg-+ -j ACCEPT".to_owned(),
        format!("FORWARD -m connmark --mark {PUBLISHED}/{PUBLISHED} -j ACCEPT"),
        "INPUT -i gg-+ -m conntrack --ctstate DNAT -j ACCEPT".to_owned(),
    ]
}

pub(crate) async fn load(script: &str) -> io::Result<()> {
    run("nft", "-f -", script).await.map(drop)
}

/// Whether the kernel would take the script.
pub(crate) async fn check(script: &str) -> io::Result<()> {
    run("nft", "--check -f -", script).await.map(drop)
}

/// A firewall's reload may have wiped the table.
pub(crate) async fn is_loaded() -> bool {
    run("nft", &format!("list chain {TABLE} refuse"), "").await.is_ok_and(|chain| chain.contains("reject"))
}

/// The exceptions, each with whether it is in place. None without `iptables`.
async fn list_exceptions() -> io::Result<Vec<(String, bool)>> {
    match run("iptables", "-w -S", "").await {
        Ok(rules) => {
            Ok(exceptions().map(|rule| (rule.clone(), rules.contains(&format!("-A {rule}\n")))).into())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

pub(crate) async fn add_exceptions() -> io::Result<()> {
    let mut result = Ok(());
    for (rule, _) in list_exceptions().await?.into_iter().filter(|(_, present)| !present) {
        // Another version of iptables may print the rule differently.
        if run("iptables", &format!("-w -C {rule}"), "").await.is_err() {
            result = result.and(run("iptables", &format!("-w -I {rule}"), "").await.map(drop));
        }
    }
    result
}

pub(crate) async fn remove() -> io::Result<()> {
    let mut result = load(&format!("add table {TABLE}\ndelete table {TABLE}\n")).await;
    for (rule, present) in list_exceptions().await? {
        let deleted = run("iptables", &format!("-w -D {rule}"), "").await;
        if present {
            result = result.and(deleted.map(drop));
        }
    }
    result
}
