//! An image registry on the bench's switch, as one would stand in a lab: plain HTTP, and for everybody or for who logs in.

use super::outcome::{self, Running};
use super::{Bench, switch};
use anyhow::{Context, Result, bail};
use std::net::SocketAddrV4;
use std::time::Duration;

/// Every bench has a network of its own, so the usual port is always free.
const PORT: u16 = 5000;
/// It answers in a tenth of a second; this is for a machine that starts many engines at once.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// Who may pull from a registry that asks for a password, and the password.
pub const LOGIN: (&str, &str) = ("ann", "let-me-in");
/// The same as the registry keeps it: bcrypt.
const LOGIN_KEPT: &str = "ann:$2a$04$If6bvum7DFjUnE9p2uDeDutMhAlY42tE.ke.g6Xa7OluUXK/OziNa\n";

/// A registry that runs. Dropping it ends it; what was pushed stays for the next one of the same bench.
#[derive(Debug)]
pub struct Registry {
    address: SocketAddrV4,
    running: Running,
}

impl Registry {
    /// What the names of its images begin with, before the slash.
    #[must_use]
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// The paths of the layers and image configurations that it has sent, once for each time.
    #[must_use]
    pub fn blobs_sent(&self) -> Vec<String> {
        let log = self.running.stdout();
        let paths = log.lines().filter_map(|line| line.split_once("\"GET ")?.1.split(' ').next());
        paths.filter(|path| path.contains("/blobs/")).map(str::to_owned).collect()
    }
}

impl Bench {
    /// Starts a registry at the switch's own address and waits until it answers.
    pub fn registry(&self) -> Result<Registry> {
        self.start_registry(false)
    }

    /// The same, with the same images, for who logs in with [`LOGIN`].
    pub fn registry_with_password(&self) -> Result<Registry> {
        self.start_registry(true)
    }

    fn start_registry(&self, asks: bool) -> Result<Registry> {
        let address = SocketAddrV4::new(self.layout().gateway(), PORT);
        let dir = self.layout().dir.join("registry");
        std::fs::create_dir_all(&dir).with_context(|| format!("making {}", dir.display()))?;
        // YAML takes JSON.
        let mut config = serde_json::json!({
            "version": 0.1,
            "log": { "level": "warn" },
            "storage": { "filesystem": { "rootdirectory": dir.join("images") } },
            "http": { "addr": address.to_string() },
        });
        if asks {
            let users = dir.join("htpasswd");
            std::fs::write(&users, LOGIN_KEPT).with_context(|| format!("writing {}", users.display()))?;
            config["auth"] = serde_json::json!({"htpasswd": {"realm": "lab", "path": users}});
        }
        let file = dir.join("config.yml");
        std::fs::write(&file, config.to_string()).with_context(|| format!("writing {}", file.display()))?;
        let running =
            Running::start(self.visitor(&format!("exec docker-registry serve '{}'", file.display()))?)?;
        super::poll(ANSWERS_WITHIN, "the registry to answer", || {
            let (user, password) = LOGIN;
            let ask =
                format!("curl --silent --fail --noproxy '*' --user {user}:{password} http://{address}/v2/");
            let ask = self.visitor(&ask)?;
            if outcome::run(ask, b"", ANSWERS_WITHIN)?.success() {
                return Ok(Some(()));
            }
            bail!("it said {:?}", running.stderr())
        })?;
        Ok(Registry { address, running })
    }

    /// Makes what comes from the switch's own address, such as a registry's images, as slow as a line of so many
    /// kilobits in a second. Desktops among themselves stay as fast as they are.
    pub fn slow_gateway(&self, kilobits: u32) -> Result<()> {
        switch::slow_gateway(self.layout(), kilobits)
    }
}
