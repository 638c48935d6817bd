//! An image registry on the test cluster's switch: plain HTTP, either anonymous or with a password.

use super::outcome::{self, Running};
use super::{Bench, switch};
use anyhow::{Context, Result, bail};
use std::net::SocketAddrV4;
use std::time::Duration;

/// Every test cluster has a network of its own, so the usual port is always free.
const PORT: u16 = 5000;
/// It answers in a tenth of a second; this is for a machine that starts many engines at once.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// The user and password for a registry that requires a login.
pub const LOGIN: (&str, &str) = ("ann", "let-me-in");
/// The same in the registry's format, with bcrypt.
const LOGIN_KEPT: &str = "ann:$2a$04$If6bvum7DFjUnE9p2uDeDutMhAlY42tE.ke.g6Xa7OluUXK/OziNa\n";

/// A running registry, stopped on drop. Pushed images stay for the cluster's next registry.
#[derive(Debug)]
pub struct Registry {
    address: SocketAddrV4,
    running: Running,
}

impl Registry {
    /// The registry part of its images' names.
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

    /// The same, with the same images, but requiring [`LOGIN`].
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

    /// Limits traffic from the switch's address, such as a registry's images, to this many kbit/s. Traffic between nodes is
    /// unaffected.
    pub fn slow_gateway(&self, kilobits: u32) -> Result<()> {
        switch::slow_gateway(self.layout(), kilobits)
    }
}
