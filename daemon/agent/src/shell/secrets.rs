//! Secrets in the variables of finished pods. Docker keeps a container's variables on disk until it is removed. Pure.

use crate::spec::as_container;
use gaggle_sched::state::{Key, Store};
use gaggle_sched::storage::{LOGS, ROOT, Records, log_name};
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use k8s_openapi::jiff::SignedDuration;

/// Also the time that a finished pod's logs have to be stored.
pub(super) const CHECK_EVERY: SignedDuration = SignedDuration::from_secs(20);

/// The names of the Secrets from which the pod's variables come.
pub(super) fn in_variables(pod: &Pod) -> impl Iterator<Item = String> {
    pod.spec.iter().flat_map(|spec| {
        let declared = spec.init_containers.iter().flatten().chain(&spec.containers).flat_map(of_container);
        declared
            .chain(spec.ephemeral_containers.iter().flatten().flat_map(|it| of_container(&as_container(it))))
    })
}

fn of_container(container: &Container) -> Vec<String> {
    let single =
        container.env.iter().flatten().filter_map(|it| it.value_from.as_ref()?.secret_key_ref.as_ref());
    let whole = container.env_from.iter().flatten().filter_map(|it| it.secret_ref.as_ref());
    single.map(|it| it.name.clone()).chain(whole.map(|it| it.name.clone())).collect()
}

/// A finished pod's containers stay only for their logs: until those are stored, or one of the Secrets ends.
pub(super) fn may_remove_containers(store: &Store, pod: &Pod) -> bool {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let Some(object) =
        store.get(&Key::of::<Pod>(namespace, pod.metadata.name.as_deref().unwrap_or_default()))
    else {
        return false;
    };
    let has_ended = |name: String| {
        store.get(&Key::of::<Secret>(namespace, name)).is_none_or(|it| it.revision() > object.revision())
    };
    let statuses = pod.status.iter().flat_map(|status| {
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses]
    });
    let mut ended = statuses.flatten().flatten().filter(|it| {
        it.state
            .as_ref()
            .and_then(|state| state.terminated.as_ref())
            .is_some_and(|end| end.container_id.is_some())
    });
    let records = Records(store.objects());
    ended.all(|it| records.tree(LOGS).lookup(ROOT, &log_name(object.uid(), &it.name)).is_ok())
        || in_variables(pod).any(has_ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_log_that_is_not_stored_keeps_its_container_until_a_secret_ends() {
        let value = json!({
            "metadata": {"namespace": "n", "name": "p", "uid": "u"},
            "spec": {
                "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "a"}}]}],
                "containers": [{"name": "c", "env": [
                    {"name": "A", "value": "1"}, {"name": "B", "valueFrom": {"secretKeyRef": {"name": "b", "key": "k"}}}]}]},
            "status": {"containerStatuses": [{"name": "c", "state": {"terminated": {"containerID": "docker://1"}}}]}});
        let pod: Pod = serde_json::from_value(value.clone()).unwrap();
        assert_eq!(in_variables(&pod).collect::<Vec<_>>(), ["a", "b"]);
        for later in [None, Some(json!({}))] {
            let mut store = Store::default();
            let mut write = |key: Key, value: Option<Value>| {
                store.follow(store.revision().next(), &key, value, None);
                may_remove_containers(&store, &pod)
            };
            write(Key::of::<Secret>("n", "a"), Some(json!({})));
            write(Key::of::<Secret>("n", "b"), Some(json!({})));
            assert!(!write(Key::of::<Pod>("n", "p"), Some(value.clone())));
            assert!(write(Key::of::<Secret>("n", "b"), later));
        }
    }
}
