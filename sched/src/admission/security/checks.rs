//! The controls of the Pod Security Standards up to Kubernetes 1.32
//! (<https://kubernetes.io/docs/concepts/security/pod-security-standards/>).

use super::super::fields::{APPARMOR_ANNOTATION, containers, items};
use super::{Level, Policy};
use crate::strings::text;
use serde_json::Value;

/// How many offenders one violation names.
const MAX_NAMED: usize = 8;

const BASELINE_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Each with the minor version that allowed it.
const SAFE_SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

const SELINUX_TYPES: [(&str, u32); 5] = [
    ("", 0),
    ("container_t", 0),
    ("container_init_t", 0),
    ("container_kvm_t", 0),
    ("container_engine_t", 31),
];

const RESTRICTED_VOLUMES: [&str; 8] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// Each as `control (who must do what)`.
pub(super) fn violations(policy: Policy, pod: &Value) -> Vec<String> {
    let mut review = Review { pod, spec: &pod["spec"], minor: policy.minor, found: Vec::new() };
    if policy.level >= Level::Baseline {
        review.host_access();
        review.baseline_privileges();
    }
    if policy.level >= Level::Restricted {
        review.restricted();
    }
    review.found
}

struct Review<'a> {
    pod: &'a Value,
    spec: &'a Value,
    minor: u32,
    found: Vec<String>,
}

impl Review<'_> {
    fn report(&mut self, control: &str, mut offenders: Vec<String>, rule: &str) {
        if offenders.len() > MAX_NAMED {
            offenders.truncate(MAX_NAMED);
            offenders.push("others".to_owned());
        }
        if !offenders.is_empty() {
            self.found.push(format!("{control} ({} {rule})", offenders.join(", ")));
        }
    }

    /// The items of a list that offend, by name.
    fn named<'v>(
        kind: &str,
        list: impl Iterator<Item = &'v Value>,
        offends: impl Fn(&Value) -> bool,
    ) -> Vec<String> {
        list.filter(|item| offends(item)).map(|item| format!("{kind} {}", item["name"])).collect()
    }

    /// The containers whose security context offends.
    fn containers(&self, offends: impl Fn(&Value) -> bool) -> Vec<String> {
        Self::named("container", containers(self.spec), |container| offends(&container["securityContext"]))
    }

    /// The same, and the pod if its own does.
    fn contexts(&self, offends: impl Fn(&Value) -> bool) -> Vec<String> {
        let pod = offends(&self.spec["securityContext"]).then(|| "pod".to_owned());
        pod.into_iter().chain(self.containers(offends)).collect()
    }

    /// The containers that neither set a field nor inherit it from the pod.
    fn unset(&self, field: &str) -> Vec<String> {
        self.containers(|context| context[field].is_null() && self.spec["securityContext"][field].is_null())
    }

    fn allows(&self, list: &[(&str, u32)], value: &Value) -> bool {
        list.iter().any(|(name, since)| *name == text(value) && *since <= self.minor)
    }

    fn host_access(&mut self) {
        let shared = ["hostNetwork", "hostPID", "hostIPC"].into_iter().filter(|name| self.spec[name] == true);
        self.report("host namespaces", shared.map(str::to_owned).collect(), "must not be true");
        let volumes = items(&self.spec["volumes"]).iter();
        let on_host = Self::named("volume", volumes, |volume| !volume["hostPath"].is_null());
        self.report("hostPath volumes", on_host, "must not be a hostPath");
        let is_published = |port: &Value| port["hostPort"].as_i64().is_some_and(|port| port != 0);
        let publishing = Self::named("container", containers(self.spec), |one| {
            items(&one["ports"]).iter().any(is_published)
        });
        self.report("hostPort", publishing, "must not set hostPort");
        let sysctls = items(&self.spec["securityContext"]["sysctls"]).iter();
        let unsafe_ones =
            Self::named("sysctl", sysctls, |sysctl| !self.allows(&SAFE_SYSCTLS, &sysctl["name"]));
        self.report("forbidden sysctls", unsafe_ones, "must not be set");
        let host_process = self.contexts(|context| context["windowsOptions"]["hostProcess"] == true);
        self.report(
            "hostProcess",
            host_process,
            "must not set securityContext.windowsOptions.hostProcess=true",
        );
    }

    fn baseline_privileges(&mut self) {
        let privileged = self.containers(|context| context["privileged"] == true);
        self.report("privileged", privileged, "must not set securityContext.privileged=true");
        let adding = self.containers(|context| adds_beyond(context, &BASELINE_CAPABILITIES));
        let rule = format!("may add only {}", BASELINE_CAPABILITIES.join(" "));
        self.report("non-default capabilities", adding, &rule);
        let unmasked = self.containers(|context| !matches!(text(&context["procMount"]), "" | "Default"));
        self.report("procMount", unmasked, "must not set securityContext.procMount");
        let unconfined = self.contexts(|context| is_unconfined(&context["seccompProfile"]));
        self.report(
            "seccompProfile",
            unconfined,
            "must not set securityContext.seccompProfile.type=Unconfined",
        );
        let mut unconfined = self.contexts(|context| is_unconfined(&context["appArmorProfile"]));
        let annotations = self.pod["metadata"]["annotations"].as_object().into_iter().flatten();
        let annotations = annotations.filter(|(name, profile)| {
            let confines =
                matches!(text(profile), "" | "runtime/default") || text(profile).starts_with("localhost/");
            name.starts_with(APPARMOR_ANNOTATION) && !confines
        });
        unconfined.extend(annotations.map(|(name, _)| format!("annotation {name:?}")));
        self.report("forbidden AppArmor profile", unconfined, "must not be unconfined");
        let labelled = self.contexts(|context| {
            let options = &context["seLinuxOptions"];
            !self.allows(&SELINUX_TYPES, &options["type"])
                || ["user", "role"].iter().any(|part| !text(&options[part]).is_empty())
        });
        self.report("seLinuxOptions", labelled, "must not set an SELinux user, role or custom type");
    }

    fn restricted(&mut self) {
        let volumes = Self::named("volume", items(&self.spec["volumes"]).iter(), |volume| {
            let mut sources =
                volume.as_object().into_iter().flatten().filter(|(_, source)| source.is_object());
            sources.any(|(kind, _)| !RESTRICTED_VOLUMES.contains(&kind.as_str()))
        });
        self.report(
            "restricted volume types",
            volumes,
            &format!("must be one of {}", RESTRICTED_VOLUMES.join(" ")),
        );
        let mut root = self.contexts(|context| context["runAsNonRoot"] == false);
        root.extend(self.unset("runAsNonRoot"));
        self.report("runAsNonRoot != true", root, "must set securityContext.runAsNonRoot=true");
        if self.minor >= 8 {
            let escalating = self.containers(|context| context["allowPrivilegeEscalation"] != false);
            let rule = "must set securityContext.allowPrivilegeEscalation=false";
            self.report("allowPrivilegeEscalation != false", escalating, rule);
        }
        if self.minor >= 19 {
            let rule = "must set securityContext.seccompProfile.type=RuntimeDefault";
            self.report("seccompProfile", self.unset("seccompProfile"), rule);
        }
        if self.minor >= 22 {
            let capable = self.containers(|context| {
                items(&context["capabilities"]["drop"]).iter().all(|name| name != "ALL")
                    || adds_beyond(context, &["NET_BIND_SERVICE"])
            });
            let rule =
                "must set securityContext.capabilities.drop=[\"ALL\"] and may add only NET_BIND_SERVICE";
            self.report("unrestricted capabilities", capable, rule);
        }
        if self.minor >= 23 {
            let root = self.contexts(|context| context["runAsUser"] == 0);
            self.report("runAsUser=0", root, "must not set securityContext.runAsUser=0");
        }
    }
}

fn adds_beyond(context: &Value, allowed: &[&str]) -> bool {
    items(&context["capabilities"]["add"]).iter().any(|name| !allowed.contains(&text(name)))
}

fn is_unconfined(profile: &Value) -> bool {
    !profile.is_null() && !matches!(text(&profile["type"]), "RuntimeDefault" | "Localhost")
}
