//! An engine that cannot run containers, has a low limit of open files, or has GPUs.

use super::{status_says, succeeds};
use crate::commands::all;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, Up, on_bench, poll};
use gaggle_lab::testing::kube::{SOON, pod};
use serde_json::{Value, json};

/// On this node only: stand-ins for NVIDIA's programs, and a runtime that fails while `/run/broken` exists. While
/// `/run/refused` exists, it fails as runc does without a cgroup controller, for containers that match the pattern there.
const SETUP: &str = r#"set -e
mkdir -p /etc/docker
mount -t tmpfs settings /etc/docker
mount -t tmpfs programs /usr/local/sbin
cd /usr/local/sbin
cat > fragile << 'END'
#!/bin/sh
[ ! -e /run/broken ] || exit 1
if [ -e /run/refused ] && grep -qsf /run/refused config.json; then
    echo '{"level": "error", "msg": "runc create failed: unable to start container process: error during container init:' \
        'error setting cgroup config for procHooks process: openat2 /sys/fs/cgroup/docker/'"${PWD##*/}/$(cat /run/file):" \
        'no such file or directory"}' > log.json
    exit 1
fi
exec runc "$@"
END
printf '#!/bin/sh\necho GPU-a; echo GPU-b\n' > nvidia-smi
printf '#!/bin/sh\n' > nvidia-container-runtime-hook
chmod +x *
touch /run/broken
echo '{"default-runtime": "fragile", "runtimes": {"fragile": {"path": "/usr/local/sbin/fragile"}},
  "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1024, "Hard": 4096}}}' > /etc/docker/daemon.json"#;

#[test]
fn a_node_is_ready_once_its_engine_runs_containers_and_then_offers_its_gpus() {
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        node.exec(SETUP)?.ok()?;
        node.engine().signal(nix::sys::signal::Signal::SIGTERM)?;
        node.engine().wait_end(SOON)?;
        node.start_engine()?;
        node.start_daemon(&Up::default())?;
        status_says(node, "node", "d1", "Docker cannot run a container with a mount")?;
        is_not_ready(node)?;
        node.apply(&pod("files", "test $(ulimit -n) = 4096"))?;
        // The memory controller is missing, then the CPU controller.
        for (pattern, file) in [(r#""limit":[1-9]"#, "memory.max"), (r#""shares":[1-9]"#, "cpu.weight")] {
            node.exec(&format!(
                "echo {file} > /run/file; echo '{pattern}' > /run/refused; rm -f /run/broken"
            ))?
            .ok()?;
            status_says(node, "node", "d1", &format!("{file}: no such file or directory"))?;
            is_not_ready(node)?;
        }
        node.exec("rm /run/refused")?.ok()?;
        all([succeeds(node, "files"), each_gpu_goes_to_one_container(node)])
    });
}

fn is_not_ready(node: &Desktop) -> Result<()> {
    let conditions = node.get("node", "d1")?["status"]["conditions"].take();
    let is_not_ready = |one: &Value| one["type"] == "Ready" && one["status"] == "False";
    ensure!(conditions.as_array().is_some_and(|all| all.iter().any(is_not_ready)), "{conditions}");
    Ok(())
}

fn each_gpu_goes_to_one_container(node: &Desktop) -> Result<()> {
    for name in ["one", "two", "three"] {
        let mut manifest: Value = serde_json::from_str(&pod(name, "sleep 600"))?;
        manifest["spec"]["containers"][0]["resources"] = json!({"limits": {"nvidia.com/gpu": 1}});
        node.apply(&manifest.to_string())?;
    }
    // Docker sets the variable for the toolkit's hook when it acts on a device request.
    let gpu_of = |name: &str| {
        poll(SOON, &format!("{name} to have a GPU"), || {
            node.kubectl(&format!("exec {name} -- cat /proc/1/environ"))?.ok().map(|environment| {
                let mut variables = environment.split('\0');
                variables.find_map(|one| one.strip_prefix("NVIDIA_VISIBLE_DEVICES=")).map(str::to_owned)
            })
        })
    };
    let (one, two) = (gpu_of("one")?, gpu_of("two")?);
    ensure!(
        one != two && [&one, &two].iter().all(|gpu| ["GPU-a", "GPU-b"].contains(&gpu.as_str())),
        "{one} {two}"
    );
    status_says(node, "pod", "three", "Insufficient nvidia.com/gpu")?;
    node.kubectl("delete pod two")?.ok()?;
    ensure!(gpu_of("three")? == two, "it did not get the GPU that became free");
    node.kubectl("delete pod three")?.ok()?;
    let out = node.dir().join("gpu");
    let line = "sh -c 'echo {n} $NVIDIA_VISIBLE_DEVICES'";
    node.gaggle(&format!("map --image busybox -o '{}' --gpus 1 --param n=1 -- {line}", out.display()))?
        .ok()?;
    ensure!(std::fs::read_to_string(out.join("n-1"))? == format!("1 {two}\n"), "map's task did not get it");
    Ok(())
}
