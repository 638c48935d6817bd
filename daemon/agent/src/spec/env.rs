//! A container's environment and the `$(VAR)` references in its command.

use super::resources::resource_field;
use super::{Context, SpecError, account, services};
use gaggle_sched::admission::account_name;
use k8s_openapi::api::core::v1::{ConfigMap, Container, EnvVarSource, Secret};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// The kernel's limit (execve(2), "Limits on size of arguments and environment"). Without it, a few variables that each reference
/// another twice would exhaust memory.
const PROGRAM_BYTES: usize = 6 << 20;

/// Variables in the order in which they were first named; a later one of the same name replaces the value.
#[derive(Default)]
pub(super) struct Environment {
    order: Vec<String>,
    values: BTreeMap<String, String>,
    /// The total size of all values and expansions.
    taken: Cell<usize>,
}

impl Environment {
    fn set(&mut self, name: String, value: String) {
        if self.values.insert(name.clone(), value).is_none() {
            self.order.push(name);
        }
    }

    fn take(&self, text: &str) -> Result<(), SpecError> {
        self.taken.set(self.taken.get() + text.len());
        if self.taken.get() <= PROGRAM_BYTES {
            return Ok(());
        }
        let most = PROGRAM_BYTES >> 20;
        Err(SpecError::Invalid(format!(
            "command, arguments and environment take more than {most} MiB together"
        )))
    }

    /// `NAME=value`, as an engine takes them.
    pub(crate) fn pairs(&self) -> Vec<String> {
        self.order.iter().map(|name| format!("{name}={}", self.values[name])).collect()
    }

    /// Replaces `$(NAME)` by its value and `$$` by `$`. Unknown references stay unchanged. (Kubernetes, "Define Dependent
    /// Environment Variables".)
    pub(crate) fn expand(&self, text: &str) -> Result<String, SpecError> {
        self.expand_noting(text, |_| {})
    }

    /// The same, but every referenced variable is required.
    pub(crate) fn expand_all(&self, text: &str) -> Result<String, SpecError> {
        let mut missing = BTreeSet::new();
        let expanded = self.expand_noting(text, |name| _ = missing.insert(name.to_owned()))?;
        if missing.is_empty() {
            return Ok(expanded);
        }
        let missing: Vec<_> = missing.into_iter().collect();
        Err(SpecError::Invalid(format!("missing value for {}", missing.join(", "))))
    }

    /// `lacks` is called for every name that is unset or empty.
    fn expand_noting(&self, text: &str, mut lacks: impl FnMut(&str)) -> Result<String, SpecError> {
        self.take(text)?;
        let mut expanded = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(dollar) = rest.find('$') {
            expanded.push_str(&rest[..dollar]);
            let after = &rest[dollar + 1..];
            let reference = after.strip_prefix('(').and_then(|inner| inner.split_once(')'));
            rest = if let Some(after) = after.strip_prefix('$') {
                expanded.push('$');
                after
            } else if let Some((name, after)) = reference {
                let value = self.values.get(name);
                if value.is_none_or(String::is_empty) {
                    lacks(name);
                }
                match value {
                    Some(value) => {
                        self.take(value)?;
                        expanded.push_str(value)
                    }
                    None => expanded.push_str(&format!("$({name})")),
                }
                after
            } else {
                expanded.push('$');
                after
            };
        }
        expanded.push_str(rest);
        Ok(expanded)
    }
}

pub(super) fn environment(context: &Context, container: &Container) -> Result<Environment, SpecError> {
    let mut environment = Environment::default();
    for (name, value) in services::variables(context).into_iter().chain(account::variables(context)) {
        environment.set(name, value);
    }
    for from in container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        let mut data = BTreeMap::new();
        if let Some(source) = &from.config_map_ref
            && let Some(map) = config_map(context, &source.name, source.optional)?
        {
            data.extend(map.data.clone().unwrap_or_default());
        }
        if let Some(source) = &from.secret_ref
            && let Some(secret) = secret(context, &source.name, source.optional)?
        {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            data.extend(secret.data.iter().flatten().map(|(key, bytes)| (key.clone(), text(&bytes.0))));
        }
        for (key, value) in data {
            environment.take(&value)?;
            environment.set(format!("{prefix}{key}"), value);
        }
    }
    for var in container.env.iter().flatten() {
        let value = match (&var.value, &var.value_from) {
            (_, Some(source)) => match from_source(context, container, source)? {
                Some(value) => {
                    environment.take(&value)?;
                    value
                }
                None => continue,
            },
            (value, None) => environment.expand(value.as_deref().unwrap_or_default())?,
        };
        environment.set(var.name.clone(), value);
    }
    Ok(environment)
}

/// `None` for an optional reference whose target is missing.
fn from_source(
    context: &Context,
    container: &Container,
    source: &EnvVarSource,
) -> Result<Option<String>, SpecError> {
    if let Some(field) = &source.field_ref {
        return field_value(context, &field.field_path).map(Some);
    }
    if let Some(field) = &source.resource_field_ref {
        return resource_field(context, container, field).map(Some);
    }
    if let Some(reference) = &source.config_map_key_ref {
        let map = config_map(context, &reference.name, reference.optional)?;
        let value = map.and_then(|map| map.data.as_ref()?.get(&reference.key).cloned());
        return present(context, "ConfigMap", &reference.name, &reference.key, reference.optional, value);
    }
    if let Some(reference) = &source.secret_key_ref {
        let secret = secret(context, &reference.name, reference.optional)?;
        let value = secret.and_then(|secret| Some(secret.data.as_ref()?.get(&reference.key)?.0.clone()));
        let value = value.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        return present(context, "Secret", &reference.name, &reference.key, reference.optional, value);
    }
    Err(SpecError::Invalid("an environment variable has a valueFrom with no source".to_owned()))
}

fn present(
    context: &Context,
    kind: &'static str,
    name: &str,
    key: &str,
    optional: Option<bool>,
    value: Option<String>,
) -> Result<Option<String>, SpecError> {
    if value.is_none() && optional != Some(true) {
        let namespace = context.namespace().to_owned();
        return Err(SpecError::MissingKey { kind, namespace, name: name.to_owned(), key: key.to_owned() });
    }
    Ok(value)
}

pub(crate) fn config_map(
    context: &Context,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<std::sync::Arc<ConfigMap>>, SpecError> {
    let found = context.store.get_as::<ConfigMap>(context.namespace(), name);
    if found.is_none() && optional != Some(true) {
        return Err(SpecError::Missing { kind: "configmap", name: name.to_owned() });
    }
    Ok(found)
}

pub(super) fn secret(
    context: &Context,
    name: &str,
    optional: Option<bool>,
) -> Result<Option<std::sync::Arc<Secret>>, SpecError> {
    let found = context.store.get_as::<Secret>(context.namespace(), name);
    if found.is_none() && optional != Some(true) {
        return Err(SpecError::Missing { kind: "secret", name: name.to_owned() });
    }
    Ok(found)
}

/// A field of the pod as the downward API names it.
pub(crate) fn field_value(context: &Context, path: &str) -> Result<String, SpecError> {
    let metadata = &context.pod.metadata;
    let subscript = |field: &str| {
        let key = path.strip_prefix(field)?.strip_prefix("['")?.strip_suffix("']")?;
        Some(key.to_owned())
    };
    if let Some(key) = subscript("metadata.labels") {
        return Ok(metadata.labels.as_ref().and_then(|labels| labels.get(&key)).cloned().unwrap_or_default());
    }
    if let Some(key) = subscript("metadata.annotations") {
        let annotations = metadata.annotations.as_ref();
        return Ok(annotations.and_then(|annotations| annotations.get(&key)).cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => metadata.name.clone().unwrap_or_default(),
        "metadata.namespace" => context.namespace().to_owned(),
        "metadata.uid" => metadata.uid.clone().unwrap_or_default(),
        "metadata.labels" => all_pairs(metadata.labels.as_ref()),
        "metadata.annotations" => all_pairs(metadata.annotations.as_ref()),
        "spec.nodeName" => context.owner.node.clone(),
        "spec.serviceAccountName" => account_name(context.pod).to_owned(),
        "status.hostIP" => context.desktop.host_ips.first().cloned().unwrap_or_default(),
        "status.hostIPs" => context.desktop.host_ips.join(","),
        "status.podIP" => context.pod_ips.first().cloned().unwrap_or_default(),
        "status.podIPs" => context.pod_ips.join(","),
        other => return Err(SpecError::Invalid(format!("unsupported fieldPath: {other}"))),
    })
}

/// One `key="value"` a line, quoted as Kubernetes' downward API volumes do.
fn all_pairs(pairs: Option<&BTreeMap<String, String>>) -> String {
    let lines: Vec<_> = pairs.into_iter().flatten().map(|(key, value)| format!("{key}={value:?}")).collect();
    lines.join("\n")
}
