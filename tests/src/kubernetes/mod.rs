//! A real Kubernetes inside test nodes.

use anyhow::Result;
use gaggle_lab::bench::{Bench, Desktop, Registry, Running};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::time::Duration;

const READY_WITHIN: Duration = Duration::from_secs(180);

/// `pause` for the sandboxes, and busybox as `user:1` with a numeric user and as `root:1`.
const IMAGES: &str = r#"
for change in 'pause:latest ENTRYPOINT ["sleep", "2000000000"]' 'user:1 USER 1234' 'root:1 USER root'; do
    name=${change%% *}; container=$(docker create busybox); docker commit -c "${change#* }" $container $name; docker rm $container
    docker tag $name $registry/library/$name; docker push -q $registry/library/$name
done
"#;

/// A Kubernetes cluster that runs on test nodes.
pub struct Kubernetes {
    programs: PathBuf,
    /// Holds `admin.conf`, and `ann.conf` for a user without a role.
    pub state: PathBuf,
    /// The address of the node that runs the control plane.
    pub server: Ipv4Addr,
    registry: Registry,
}

impl Kubernetes {
    /// `programs` is what `scripts/setup --kubernetes` prints. The first node to start must be `server`.
    pub fn new(bench: &Bench, programs: &Path, server: &Desktop) -> Result<Self> {
        let state = bench.layout().dir.join("kubernetes");
        Ok(Self { programs: programs.into(), state, server: server.address(), registry: bench.registry()? })
    }

    /// It stands in for Docker Hub.
    pub fn registry(&self) -> SocketAddrV4 {
        self.registry.address()
    }

    /// Builds the images from a node's busybox, and pushes them. No pod starts without them.
    pub fn push_images(&self, node: &Desktop) -> Result<()> {
        let socket = node.engine_socket();
        let variables =
            format!("export DOCKER_HOST='unix://{}' registry={}", socket.display(), self.registry());
        node.exec(&format!("set -e; {variables}{IMAGES}"))?.ok().map(drop)
    }

    /// Returns when the node is Ready.
    pub fn start(&self, node: &Desktop) -> Result<Running> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/kubernetes/node.sh");
        let running = node.start(&format!(
            "exec unshare --mount bash '{}' '{}' '{}' {} {} {}",
            script.display(),
            self.programs.display(),
            self.state.display(),
            node.address(),
            self.server,
            self.registry()
        ))?;
        running.wait_for("the node is ready", READY_WITHIN)?;
        Ok(running)
    }
}
