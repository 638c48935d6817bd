//! The environment variables that name the Services of a pod's namespace.

use super::Context;
use k8s_openapi::api::core::v1::Service;
use std::net::Ipv4Addr;

pub(super) fn variables(context: &Context) -> Vec<(String, String)> {
    let is_wanted = context.pod.spec.as_ref().is_none_or(|spec| spec.enable_service_links != Some(false));
    let mut variables = Vec::new();
    // A pod without the cluster's DNS cannot reach Services either.
    if !is_wanted || context.desktop.dns.is_empty() {
        return variables;
    }
    let upper = |name: &str| name.to_ascii_uppercase().replace('-', "_");
    for service in context.store.list_as::<Service>(Some(context.namespace())) {
        let (Some(name), Some(spec)) = (service.metadata.name.as_deref(), &service.spec) else { continue };
        let ip = spec.cluster_ip.as_ref().and_then(|ip| ip.parse::<Ipv4Addr>().ok());
        // The API's variables come from `account`.
        let Some(ip) = ip.filter(|_| name != "kubernetes") else { continue };
        let mut set =
            |suffix: &str, value: String| variables.push((format!("{}_{suffix}", upper(name)), value));
        set("SERVICE_HOST", ip.to_string());
        for (index, port) in spec.ports.iter().flatten().enumerate() {
            let (number, protocol) = (port.port, port.protocol.as_deref().unwrap_or("TCP"));
            let url = format!("{}://{ip}:{number}", protocol.to_ascii_lowercase());
            if index == 0 {
                set("SERVICE_PORT", number.to_string());
                set("PORT", url.clone());
            }
            if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
                set(&format!("SERVICE_PORT_{}", upper(name)), number.to_string());
            }
            let link = format!("PORT_{number}_{protocol}");
            set(&link, url);
            set(&format!("{link}_PROTO"), protocol.to_ascii_lowercase());
            set(&format!("{link}_PORT"), number.to_string());
            set(&format!("{link}_ADDR"), ip.to_string());
        }
    }
    variables
}
