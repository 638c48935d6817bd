//! Which port of which pod a request is for. Pure.

use crate::routes::stream::request;
use gaggle_model::status::ApiError;
use gaggle_model::value::{flag, int, is_set, items, pairs, text};
use gaggle_sched::state::{Object, is_final_phase};
use serde_json::Value;
use std::sync::Arc;

/// What a path names: `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted<'a> {
    pub(crate) is_tls: bool,
    pub name: &'a str,
    /// A number, or of a service also a port's name; may be empty.
    port: &'a str,
}

impl<'a> Wanted<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let words: Vec<&str> = text.splitn(4, ':').collect();
        let (scheme, name, port) = match words[..] {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        let is_tls = match scheme {
            "" | "http" => false,
            "https" => true,
            _ => return None,
        };
        (!name.is_empty()).then_some(Self { is_tls, name, port })
    }

    /// The port of a pod; where none is named the first that it declares, or the scheme's own.
    pub(crate) fn port_of(&self, pod: &Value) -> Result<u16, ApiError> {
        match self.port {
            "" => {
                let first = declared(pod).find_map(|port| number(port, "/containerPort"));
                Ok(first.unwrap_or(if self.is_tls { 443 } else { 80 }))
            }
            port => request::port(port),
        }
    }

    /// One of the pods that stand for a service, and its port; `choice` says which of them.
    pub(super) fn behind(
        &self,
        service: &Value,
        pods: &[Arc<Object>],
        choice: u32,
    ) -> Result<(Arc<Object>, u16), ApiError> {
        let none = |message: String| ApiError::new(503, "ServiceUnavailable", message);
        let asked = self.port.parse::<i64>().ok();
        let port = items(service, "/spec/ports").iter().find(|port| match asked {
            Some(number) => int(port, "/port") == Some(number),
            None => text(port, "/name") == self.port,
        });
        let name = self.name;
        if let (None, Some(number)) = (port, asked) {
            return Err(none(format!("no service port {number} found for service {name:?}")));
        }
        let there: Vec<_> =
            pods.iter().filter_map(|pod| Some((pod, target_port(port?, pod.value())?))).collect();
        match there.get(choice as usize % there.len().max(1)) {
            Some((pod, port)) => Ok(((*pod).clone(), *port)),
            None => Err(none(format!("no endpoints available for service {name:?}"))),
        }
    }
}

/// Whether a pod takes what is sent to a service.
pub(crate) fn stands_for(pod: &Value, service: &Value) -> bool {
    let labels = pod.pointer("/metadata/labels");
    let has = |name: &str, value: &str| labels.and_then(|labels| labels.get(name)?.as_str()) == Some(value);
    let mut selector = pairs(service, "/spec/selector").peekable();
    let is_selected = selector.peek().is_some() && selector.all(|(name, value)| has(name, value));
    let conditions = items(pod, "/status/conditions").iter();
    let says_ready =
        conditions.filter(|one| text(one, "/type") == "Ready").any(|one| text(one, "/status") == "True");
    let is_ready = says_ready && !is_set(pod, "/metadata/deletionTimestamp");
    let has_ended = is_final_phase(text(pod, "/status/phase"));
    is_selected
        && !has_ended
        && !text(pod, "/spec/nodeName").is_empty()
        && (flag(service, "/spec/publishNotReadyAddresses") || is_ready)
}

/// Whether a port is the pod's. One that has its desktop's network has all that listens there beside it, on the desktop's
/// loopback, too: of that only what it declares is its own.
pub(super) fn is_open(pod: &Value, port: u16) -> bool {
    !flag(pod, "/spec/hostNetwork") || declared(pod).any(|own| number(own, "/containerPort") == Some(port))
}

fn declared(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/spec/containers").iter().flat_map(|container| items(container, "/ports"))
}

fn number(port: &Value, pointer: &str) -> Option<u16> {
    int(port, pointer).and_then(|number| u16::try_from(number).ok()).filter(|number| *number > 0)
}

/// Where a pod listens for a port of its service; `None` where it has no port of the name that the service gives.
fn target_port(port: &Value, pod: &Value) -> Option<u16> {
    match text(port, "/targetPort") {
        "" => number(port, "/targetPort").or_else(|| number(port, "/port")),
        name => {
            declared(pod).find(|own| text(own, "/name") == name).and_then(|own| number(own, "/containerPort"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::state::{Expect, Key, Resource, Store, Write};
    use serde_json::json;

    fn pod(name: &str, ports: Value) -> Value {
        json!({
            "metadata": {"name": name, "labels": {"app": "web", "n": name}},
            "spec": {"nodeName": "d1", "containers": [{"name": "side"}, {"name": "main", "ports": ports}]},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        })
    }

    #[test]
    fn a_name_may_have_a_scheme_and_a_port() {
        let parts = |text| Wanted::parse(text).map(|wanted| (wanted.is_tls, wanted.name, wanted.port));
        assert_eq!(parts("web"), Some((false, "web", "")));
        assert_eq!(parts("web:80"), Some((false, "web", "80")));
        assert_eq!(parts("https:web:"), Some((true, "web", "")));
        assert_eq!(parts("http:web:ui"), Some((false, "web", "ui")));
        for wrong in ["", ":80", "ftp:web:21", "http:web:80:81", "https::443"] {
            assert_eq!(parts(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn without_a_port_the_first_that_a_pod_declares_is_meant() {
        let port = |text, ports| Wanted::parse(text).unwrap().port_of(&pod("a", ports)).ok();
        assert_eq!(port("a", json!([{"containerPort": 8888}, {"containerPort": 1}])), Some(8888));
        assert_eq!((port("a", json!([])), port("https:a:", json!([]))), (Some(80), Some(443)));
        assert_eq!(
            (port("a:81", json!([])), port("a:0", json!([])), port("a:ui", json!([]))),
            (Some(81), None, None)
        );
    }

    #[test]
    fn only_pods_that_are_ready_and_selected_stand_for_a_service() {
        let service = json!({"spec": {"selector": {"app": "web"}}});
        let changed = |pointer: &str, value: Value| {
            let mut pod = pod("a", json!([]));
            *pod.pointer_mut(pointer).unwrap() = value;
            pod
        };
        assert!(stands_for(&pod("a", json!([])), &service));
        assert!(!stands_for(&pod("a", json!([])), &json!({"spec": {"selector": {}}})), "it selects nothing");
        assert!(!stands_for(&changed("/metadata/labels/app", json!("db")), &service));
        assert!(!stands_for(&changed("/status/phase", json!("Failed")), &service));
        let unready = changed("/status/conditions/0/status", json!("False"));
        assert!(!stands_for(&unready, &service));
        let early = json!({"spec": {"selector": {"app": "web"}, "publishNotReadyAddresses": true}});
        assert!(stands_for(&unready, &early));
    }

    #[test]
    fn a_services_port_leads_to_where_each_pod_listens() {
        let mut store = Store::default();
        let pods: Vec<Arc<Object>> = [("a", 8080), ("b", 9090), ("c", 0)]
            .into_iter()
            .map(|(name, port)| {
                let value = pod(name, json!([{"name": "ui", "containerPort": port}]));
                let key = Key::new(Resource::fixed("pods"), "x", name);
                let put = Write::put(key.clone(), value, Expect::Any);
                store.apply(&put.into()).unwrap();
                store.get(&key).unwrap().clone()
            })
            .collect();
        let service = json!({"spec": {"ports": [
            {"name": "http", "port": 80, "targetPort": "ui"}, {"name": "raw", "port": 81, "targetPort": 82},
        ]}});
        let behind = |text, pods, choice| {
            let found = Wanted::parse(text).unwrap().behind(&service, pods, choice);
            found.map(|(pod, port)| (text_of(&pod), port)).map_err(|error| (error.code, error.message))
        };
        assert_eq!(behind("s:80", &pods[..], 0), Ok(("a".to_owned(), 8080)));
        assert_eq!(behind("s:http", &pods[..], 3), Ok(("b".to_owned(), 9090)));
        assert_eq!(behind("s:81", &pods[..], 2), Ok(("c".to_owned(), 82)));
        let none = Err((503, "no endpoints available for service \"s\"".to_owned()));
        assert_eq!(behind("s", &pods[..], 0), none, "its ports have names");
        assert_eq!(behind("s:80", &[], 7), none);
        let unknown = Err((503, "no service port 8080 found for service \"s\"".to_owned()));
        assert_eq!(behind("s:8080", &pods[..], 0), unknown);
    }

    fn text_of(pod: &Object) -> String {
        text(pod.value(), "/metadata/name").to_owned()
    }

    #[test]
    fn of_a_desktops_own_network_only_declared_ports_are_reached() {
        let mut pod = pod("a", json!([{"containerPort": 8080}]));
        assert!(is_open(&pod, 2375));
        pod["spec"]["hostNetwork"] = true.into();
        assert!(is_open(&pod, 8080) && !is_open(&pod, 2375));
    }
}
