//! Whether this machine can have a pod network, and which failures are worth a retry.

use crate::host::firewall;
use crate::rules;
use nix::libc;
use std::io;

/// What `nft` says if the kernel lacks a module, or the daemon a capability.
const NFT_REFUSALS: [&str; 3] = ["not supported", "not permitted", "No such file or directory"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// The node's pods use Docker's bridge.
    Permanent(String),
    /// The node's pods wait.
    Transient(String),
}

pub(super) async fn check() -> Result<(), Lack> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Lack::Permanent("the daemon is not root; start it with sudo".into()));
    }
    let sample = rules::render(Default::default(), &[], &Default::default(), &Default::default());
    firewall::check(&sample.script(None)).await.map_err(|error| classify(&error))
}

fn classify(error: &io::Error) -> Lack {
    let said = error.to_string();
    if error.kind() == io::ErrorKind::NotFound {
        Lack::Permanent("`nft` is missing; install the package nftables and restart".into())
    } else if NFT_REFUSALS.iter().any(|refusal| said.contains(refusal)) {
        Lack::Permanent(format!("the kernel refuses nftables ({said}); after a kernel upgrade, reboot"))
    } else {
        Lack::Transient(format!("nftables does not work ({said}); check that `sudo nft list tables` does"))
    }
}

/// The reason and remedy, if another attempt to open the tunnel device would fail too.
pub(crate) fn permanent_tunnel_failure(error: &io::Error) -> Option<String> {
    match error.raw_os_error()? {
        libc::EBUSY => Some("another daemon on this machine has the pod network".into()),
        libc::ENOENT | libc::ENODEV | libc::EPERM | libc::EACCES | libc::EROFS => {
            Some(format!("cannot create a TUN device ({error}); load the kernel module tun and restart"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_program_module_or_capability_is_permanent() {
        let is_permanent = |error| matches!(classify(&error), Lack::Permanent(_));
        assert!(is_permanent(io::ErrorKind::NotFound.into()));
        assert!(is_permanent(io::Error::other(
            "Unable to initialize Netlink socket: Protocol not supported"
        )));
        assert!(is_permanent(io::Error::other("Could not process rule: Operation not permitted")));
        assert!(!is_permanent(io::ErrorKind::TimedOut.into()));
        assert!(!is_permanent(io::Error::other("Could not process rule: Cannot allocate memory")));
    }
}
