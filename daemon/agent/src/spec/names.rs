//! Name resolution in a pod: `dnsPolicy`, `dnsConfig`, `hostAliases` and its own names.

use super::Desktop;
use crate::engine::ContainerSpec;
use gaggle_base::network::{CLUSTER_DOMAIN, Resolver};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use std::net::IpAddr;

/// What C libraries read of a `resolv.conf`.
const MAX_NAMESERVERS: usize = 3;

/// Sets the resolver. Docker uses a given list as is and copies an empty one from the node, so `dnsConfig` is merged here with
/// the cluster's or the node's settings.
pub(crate) fn set_resolver(spec: &mut ContainerSpec, pod: &Pod, desktop: &Desktop, host: &Resolver) {
    let Some(pod_spec) = &pod.spec else { return };
    let on_host = pod_spec.host_network == Some(true);
    let policy = pod_spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let wants_cluster = policy == "ClusterFirstWithHostNet" || (policy == "ClusterFirst" && !on_host);
    let (mut servers, mut searches, mut options) = (Vec::new(), Vec::new(), Vec::new());
    if wants_cluster && !desktop.dns.is_empty() {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        servers.clone_from(&desktop.dns);
        searches.extend(desktop.dns_search.first().map(|domain| format!("{namespace}.{domain}")));
        searches.extend(desktop.dns_search.iter().chain(&host.searches).cloned());
        options.push("ndots:5".to_owned());
    } else if policy != "None" {
        // The pod network has no IPv6.
        let reachable = |server: &&IpAddr| on_host || (server.is_ipv4() && !server.is_loopback());
        servers.extend(host.nameservers.iter().filter(reachable).map(ToString::to_string));
        if servers.is_empty() {
            // The cluster's nameserver relays to a stub on the node's loopback.
            servers.clone_from(&desktop.dns);
        }
        (searches, options) = (host.searches.clone(), host.options.clone());
    }
    let config = pod_spec.dns_config.clone().unwrap_or_default();
    for (list, more) in [(&mut servers, config.nameservers), (&mut searches, config.searches)] {
        for item in more.into_iter().flatten() {
            if !list.contains(&item) {
                list.push(item);
            }
        }
    }
    for option in config.options.into_iter().flatten() {
        let Some(name) = option.name else { continue };
        options.retain(|old| old.split(':').next() != Some(&name));
        options.push(option.value.map_or(name.clone(), |value| format!("{name}:{value}")));
    }
    servers.truncate(MAX_NAMESERVERS);
    if searches.is_empty() && !host.searches.is_empty() {
        // Docker's value for no search domains.
        searches.push(".".to_owned());
    }
    (spec.dns, spec.dns_search, spec.dns_options) = (servers, searches, options);
}

/// `hostAliases` as `NAME:ADDRESS`.
pub(crate) fn aliases(pod: &PodSpec) -> impl Iterator<Item = String> {
    let aliases = pod.host_aliases.iter().flatten();
    aliases.flat_map(|alias| alias.hostnames.iter().flatten().map(|name| format!("{name}:{}", alias.ip)))
}

/// The full name of a pod with a `subdomain`.
pub(crate) fn full_name(pod: &PodSpec, namespace: &str, hostname: &str) -> Option<String> {
    let subdomain = pod.subdomain.as_deref().filter(|name| !name.is_empty())?;
    Some(format!("{hostname}.{subdomain}.{namespace}.svc.{CLUSTER_DOMAIN}"))
}
