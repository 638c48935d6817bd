//! Ingress rules resolved to endpoints and certificates.

use super::path::canonical;
use crate::services::{Backed, Locality};
use gaggle_sched::state::{Key, Store};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressClass};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::Arc;

const CONTROLLER: &str = "gaggle.dev/ingress";

#[derive(Debug)]
struct Route {
    host: String,
    /// In its canonical form. `None` for a default backend.
    path: Option<String>,
    exact: bool,
    endpoints: Arc<[SocketAddrV4]>,
}

/// Older Ingresses come first and win a tie.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    routes: Vec<Route>,
    certificates: Vec<(String, Arc<CertifiedKey>)>,
    pub(crate) ingresses: Vec<Key>,
    pub(crate) with_tls: Vec<Key>,
    /// What cannot be served, and why.
    pub faults: Vec<(Key, String)>,
}

/// All Ingresses are served, except those of an IngressClass that names another controller.
pub(crate) fn is_served(store: &Store, ingress: &Ingress) -> bool {
    let name = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
    let class = name.and_then(|name| store.get_as::<IngressClass>("", name));
    class.is_none_or(|class| class.spec.as_ref().and_then(|it| it.controller.as_deref()) == Some(CONTROLLER))
}

/// How closely a rule's host matches; `None` if it does not. A wildcard stands for one label.
fn host_rank(rule: &str, host: &str) -> Option<u8> {
    match rule.strip_prefix("*.") {
        _ if rule.is_empty() => Some(0),
        Some(domain) => host.split_once('.').filter(|(_, rest)| *rest == domain).map(|_| 1),
        None => (rule == host).then_some(2),
    }
}

fn certificate(store: &Store, namespace: &str, name: &str) -> Option<Arc<CertifiedKey>> {
    let secret = store.get_as::<Secret>(namespace, name)?;
    let field = |name: &str| Some(secret.data.as_ref()?.get(name)?.0.as_slice());
    let chain = CertificateDer::pem_slice_iter(field("tls.crt")?).collect::<Result<_, _>>().ok()?;
    let key = PrivateKeyDer::from_pem_slice(field("tls.key")?).ok()?;
    CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).ok().map(Arc::new)
}

impl Routes {
    pub(crate) fn of(store: &Store, services: &[Backed], nodes: &Locality) -> Self {
        let mut all = Self::default();
        // Paths share the endpoints of a Service's port.
        let mut resolved = BTreeMap::new();
        let mut ingresses = store.list_as::<Ingress>(None);
        ingresses.sort_by_key(|ingress| ingress.metadata.creation_timestamp.clone());
        for ingress in ingresses.iter().filter(|ingress| is_served(store, ingress)) {
            let Some(spec) = &ingress.spec else { continue };
            let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
            let key = Key::of::<Ingress>(namespace, ingress.metadata.name.clone().unwrap_or_default());
            let mut add = |host: &str, path: Option<String>, exact, backend: &IngressBackend| {
                let endpoints = backend.service.as_ref().and_then(|wanted| {
                    let service = services
                        .iter()
                        .find(|one| one.key.namespace == namespace && one.key.name == wanted.name)?;
                    let wanted = wanted.port.as_ref()?;
                    let port = service.ports().filter(|port| port.protocol.as_deref() != Some("UDP")).find(
                        |port| {
                            wanted.number == Some(port.port)
                                || (wanted.name.is_some() && wanted.name == port.name)
                        },
                    )?;
                    let endpoints = resolved.entry((&service.key, port.port));
                    Some(Arc::clone(endpoints.or_insert_with(|| service.usable(port, None, nodes).into())))
                });
                if backend.resource.is_some() {
                    all.faults
                        .push((key.clone(), "resource backends are not supported; name a Service".into()));
                }
                all.routes.push(Route {
                    host: host.into(),
                    path,
                    exact,
                    endpoints: endpoints.unwrap_or_default(),
                });
            };
            if let Some(backend) = &spec.default_backend {
                add("", None, false, backend);
            }
            for rule in spec.rules.iter().flatten() {
                for path in rule.http.iter().flat_map(|http| &http.paths) {
                    let (host, text) = (rule.host.as_deref().unwrap_or_default(), path.path.clone());
                    add(
                        host,
                        Some(canonical(&text.unwrap_or_default())),
                        path.path_type == "Exact",
                        &path.backend,
                    );
                }
            }
            for tls in spec.tls.iter().flatten() {
                let name = tls.secret_name.as_deref().unwrap_or_default();
                let Some(certified) = certificate(store, namespace, name) else {
                    let why = format!("Secret {name:?} must exist and hold a matching tls.crt and tls.key");
                    all.faults.push((key.clone(), why));
                    continue;
                };
                let hosts =
                    tls.hosts.clone().filter(|hosts| !hosts.is_empty()).unwrap_or(vec![String::new()]);
                all.certificates.extend(hosts.into_iter().map(|host| (host, certified.clone())));
                all.with_tls.push(key.clone());
            }
            all.ingresses.push(key);
        }
        all
    }

    /// The endpoints of the best rule: by host, then the longest path, then `Exact` before `Prefix`.
    pub(crate) fn endpoints(&self, host: &str, path: &str) -> Option<&[SocketAddrV4]> {
        let path = &canonical(path);
        let ranked = self.routes.iter().rev().filter_map(|route| {
            let length = match route.path.as_deref() {
                None => None,
                Some(rule) if route.exact => {
                    Some((rule == path).then_some(rule.trim_end_matches('/').len())?)
                }
                Some(rule) => {
                    let rule = rule.trim_end_matches('/');
                    path.strip_prefix(rule).filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
                    Some(rule.len())
                }
            };
            Some(((host_rank(&route.host, host)?, length, route.exact), route))
        });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, route)| &*route.endpoints)
    }

    pub(crate) fn certificate(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let ranked =
            self.certificates.iter().rev().filter_map(|(rule, key)| Some((host_rank(rule, host)?, key)));
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, key)| key.clone())
    }
}
