//! The pod fields that gaggle does not honour as a kubelet would. The API warns of each, and the agent does not start a
//! pod that depends on one. Every other field is honoured: the tests hold both lists against the schema.

use crate::strings::text;
use serde_json::Value;

/// The prefix of the annotations that preceded `appArmorProfile`. A container's name follows.
pub const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Bounds the warning headers of one response.
const MAX_FINDINGS: usize = 32;

const UNSUPPORTED_VOLUMES: [&str; 21] = [
    "awsElasticBlockStore",
    "azureDisk",
    "azureFile",
    "cephfs",
    "cinder",
    "csi",
    "fc",
    "flexVolume",
    "flocker",
    "gcePersistentDisk",
    "gitRepo",
    "glusterfs",
    "image",
    "iscsi",
    "photonPersistentDisk",
    "portworxVolume",
    "quobyte",
    "rbd",
    "scaleIO",
    "storageos",
    "vsphereVolume",
];

/// A field of one pod that is not honoured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Such as `spec.containers[0].volumeDevices`.
    pub(crate) path: String,
    pub(crate) why: &'static str,
    /// The pod must not start without it.
    pub blocks: bool,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.path, self.why)
    }
}

/// The findings of a pod or a pod template, those that block first.
pub fn findings(pod: &Value) -> Vec<Finding> {
    let mut found = Findings::default();
    let spec = &pod["spec"];
    found.of_pod(spec);
    found.of_security("spec", spec);
    for list in CONTAINER_LISTS {
        for (index, container) in items(&spec[list]).iter().enumerate() {
            let at = format!("spec.{list}[{index}]");
            found.of_container(&at, container, spec);
            found.of_security(&at, container);
            let name = format!("{APPARMOR_ANNOTATION}{}", text(&container["name"]));
            if text(&pod["metadata"]["annotations"][&name]).starts_with("localhost/") {
                found.block(format!("metadata.annotations[{name}]"), LOCAL_PROFILE);
            }
        }
    }
    for (index, volume) in items(&spec["volumes"]).iter().enumerate() {
        found.of_volume(&format!("spec.volumes[{index}]"), volume);
    }
    found.0.sort_by_key(|finding| !finding.blocks);
    found.0.truncate(MAX_FINDINGS);
    found.0
}

const LOCAL_PROFILE: &str = "profiles of type Localhost are not supported; use RuntimeDefault";
const NO_CLAIMS: &str = "has no effect, because dynamic resource allocation is not supported; for a GPU, set \
                         the limit nvidia.com/gpu";

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn warn(&mut self, path: impl Into<String>, why: &'static str) {
        self.0.push(Finding { path: path.into(), why, blocks: false });
    }

    fn block(&mut self, path: impl Into<String>, why: &'static str) {
        self.0.push(Finding { path: path.into(), why, blocks: true });
    }

    fn of_pod(&mut self, spec: &Value) {
        if spec["hostUsers"] == false {
            self.block("spec.hostUsers", "Docker has no user namespace per pod; use runAsNonRoot instead");
        }
        if spec["os"]["name"] == "windows" {
            self.block("spec.os.name", "every node runs Linux");
        }
        if is_set(&spec["resourceClaims"]) {
            self.warn("spec.resourceClaims", NO_CLAIMS);
        }
        if is_set(&spec["resources"]) {
            let why =
                "its limits apply to each container, not to their sum, and it does not change the QoS class";
            self.warn("spec.resources", why);
        }
        for (index, sysctl) in items(&spec["securityContext"]["sysctls"]).iter().enumerate() {
            if is_host_sysctl(text(&sysctl["name"]), spec["hostNetwork"] == true, spec["hostIPC"] == true) {
                let why = "a pod cannot set a sysctl of a namespace that it shares with the node";
                self.block(format!("spec.securityContext.sysctls[{index}]"), why);
            }
        }
    }

    /// The security context of a pod or a container.
    fn of_security(&mut self, at: &str, holder: &Value) {
        let (context, path) = (&holder["securityContext"], |field| format!("{at}.securityContext.{field}"));
        for profile in ["seccompProfile", "appArmorProfile"] {
            if context[profile]["type"] == "Localhost" {
                self.block(path(profile), LOCAL_PROFILE);
            }
        }
        for field in ["seLinuxOptions", "seLinuxChangePolicy"] {
            if is_set(&context[field]) {
                self.warn(path(field), "has no effect, because pods run without SELinux");
            }
        }
        if is_set(&context["windowsOptions"]) {
            self.warn(path("windowsOptions"), "has no effect on Linux");
        }
        if context["procMount"] == "Unmasked" {
            self.warn(
                path("procMount"),
                "has no effect: /proc stays masked unless the container is privileged",
            );
        }
    }

    fn of_container(&mut self, at: &str, container: &Value, spec: &Value) {
        if is_set(&container["volumeDevices"]) {
            self.block(
                format!("{at}.volumeDevices"),
                "raw block volumes are not supported; use volumeMounts",
            );
        }
        let resources = &container["resources"];
        if is_set(&resources["claims"]) {
            self.warn(format!("{at}.resources.claims"), NO_CLAIMS);
        }
        let limited = resources["limits"].as_object().into_iter().flat_map(|limits| limits.keys());
        for name in limited.filter(|name| name.starts_with("hugepages-")) {
            let why = "counts for scheduling only: huge pages are neither detected nor limited";
            self.warn(format!("{at}.resources.limits[{name}]"), why);
        }
        for (index, mount) in items(&container["volumeMounts"]).iter().enumerate() {
            let volume = items(&spec["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            if volume.is_none_or(|volume| volume["emptyDir"]["medium"] != "Memory") {
                continue;
            }
            let path = |field| format!("{at}.volumeMounts[{index}].{field}");
            for field in ["subPath", "subPathExpr"].into_iter().filter(|field| is_set(&mount[field])) {
                self.block(path(field), "Docker cannot mount part of an emptyDir in memory; mount all of it");
            }
            if !matches!(text(&mount["mountPropagation"]), "" | "None") {
                self.warn(path("mountPropagation"), "has no effect on an emptyDir in memory");
            }
        }
    }

    fn of_volume(&mut self, at: &str, volume: &Value) {
        for kind in UNSUPPORTED_VOLUMES.into_iter().filter(|kind| !volume[kind].is_null()) {
            let why = "this type of volume is not supported; use persistentVolumeClaim, ephemeral, nfs, emptyDir, \
                       hostPath, configMap, secret, downwardAPI or projected";
            self.block(format!("{at}.{kind}"), why);
        }
        if !matches!(text(&volume["emptyDir"]["medium"]), "" | "Memory") {
            self.block(format!("{at}.emptyDir.medium"), "only the default medium and Memory are supported");
        }
        for (index, source) in items(&volume["projected"]["sources"]).iter().enumerate() {
            if !source["clusterTrustBundle"].is_null() {
                let path = format!("{at}.projected.sources[{index}].clusterTrustBundle");
                self.block(path, "ClusterTrustBundles are not supported; use a ConfigMap");
            }
        }
    }
}

/// Whether setting the sysctl would change the node. Those that a pod can have belong to the network or IPC namespace.
pub fn is_host_sysctl(name: &str, host_network: bool, host_ipc: bool) -> bool {
    if name.starts_with("net.") || name.starts_with("net/") { host_network } else { host_ipc }
}

pub(crate) fn containers(spec: &Value) -> impl Iterator<Item = &Value> + Clone {
    CONTAINER_LISTS.into_iter().flat_map(|list| items(&spec[list]))
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Charts write `{}`, `[]` and `""` for what they leave open.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

#[cfg(test)]
mod tests;
