//! Which cluster a command acts on: a flag comes before a variable, and a variable before this computer's defaults.

use crate::Place;
use crate::failure::Usage;
use crate::logins::Logins;
use crate::platform;
use gaggle_base::paths::admin_kubeconfig;
use gaggle_model::format::document;
use k8s_openapi::ByteString;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The kubeconfig that a guest's daemon writes if it has joined by invitation.
pub fn account_kubeconfig(data_dir: &Path) -> PathBuf {
    data_dir.join("account.kubeconfig")
}

/// The place for a command that acts on a cluster.
pub fn for_cluster(place: &Place) -> Result<Place, Usage> {
    let default = default_place(place);
    let Some(file) = listed_file(place) else { return Ok(default) };
    let own_file = default.kubeconfig.clone().or_else(|| Some(admin_kubeconfig(&default.data_dir().ok()?)));
    let own = own_file.as_deref().and_then(Context::read);
    match choose(own.as_ref(), Context::read(&file).as_ref(), place.data_dir.is_some()) {
        Choice::Default => Ok(default),
        Choice::Listed => Ok(Place { kubeconfig: Some(file), ..default }),
        Choice::Ambiguous => Err(Usage(format!(
            "KUBECONFIG ({}) and GAGGLE_DATA_DIR name different clusters, or that kubeconfig is older than a rekey. Unset \
             one of them, or pass --kubeconfig FILE",
            file.display()
        ))),
    }
}

/// For a command that acts on this computer's node: refuses if `KUBECONFIG` names another cluster.
pub fn check_for_node(place: &Place) -> Result<(), Usage> {
    let Some(file) = listed_file(place) else { return Ok(()) };
    match (Context::read(&admin_kubeconfig(&place.data_dir()?)), Context::read(&file)) {
        (Some(own), Some(listed)) if own.authority != listed.authority => Err(Usage(format!(
            "this command acts on this computer's node, but KUBECONFIG ({}) names another cluster, or is older than a \
             rekey. Unset it to go on",
            file.display()
        ))),
        _ => Ok(()),
    }
}

/// Whether `KUBECONFIG` names an empty file, as during `gaggle kubeconfig > $KUBECONFIG`.
pub fn is_listed_file_empty(place: &Place) -> bool {
    listed_file(place).is_some_and(|file| file.metadata().is_ok_and(|about| about.len() == 0))
}

/// The first file in `KUBECONFIG` that exists, or else the first. `None` if a flag overrides the variable.
fn listed_file(place: &Place) -> Option<PathBuf> {
    let inherited = std::env::var_os("GAGGLE_DATA_DIR").map(PathBuf::from);
    if place.kubeconfig.is_some() || (place.data_dir.is_some() && place.data_dir != inherited) {
        return None;
    }
    let list = std::env::var_os("KUBECONFIG")?;
    let files = Vec::from_iter(std::env::split_paths(&list).filter(|file| !file.as_os_str().is_empty()));
    files.iter().find(|file| file.is_file()).or(files.first()).cloned()
}

/// What counts without `KUBECONFIG`: a guest's account, the user's own daemon, or the kubeconfig of their login.
pub fn default_place(place: &Place) -> Place {
    let dir = place.data_dir().ok();
    let account = || {
        let file = account_kubeconfig(dir.as_deref()?);
        file.is_file().then_some(file)
    };
    let login = || {
        let has_daemon = dir.as_deref().map_or(Ok(false), |dir| admin_kubeconfig(dir).try_exists());
        let is_meant =
            if place.data_dir.is_some() { has_daemon.is_err() } else { matches!(has_daemon, Ok(false)) };
        is_meant.then(|| Logins::here().own(place.data_dir.as_deref()))?
    };
    Place { kubeconfig: place.kubeconfig.clone().or_else(account).or_else(login), ..place.clone() }
}

/// A kubeconfig's current context. A file that cannot be parsed has an empty one.
#[derive(Clone, Debug, Default, PartialEq)]
struct Context {
    /// The public key of the certificate authority. Each daemon signs another certificate for it.
    authority: Option<Vec<u8>>,
    server: Value,
    user: Value,
    namespace: Value,
}

impl Context {
    /// `None` if the file cannot be read.
    fn read(file: &Path) -> Option<Self> {
        let bytes =
            std::fs::read(file).or_else(|_| platform::as_process_user(|| std::fs::read(file))).ok()?;
        Some(document::read_one(&bytes).map(|read| Self::of(&read.value)).unwrap_or_default())
    }

    fn of(config: &Value) -> Self {
        let entry = |kind: &str, name: &Value| {
            let mut entries = config[format!("{kind}s")].as_array().into_iter().flatten();
            entries.find(|entry| entry["name"] == *name).map_or(Value::Null, |entry| entry[kind].clone())
        };
        let context = entry("context", &config["current-context"]);
        let cluster = entry("cluster", &context["cluster"]);
        Self {
            authority: public_key(&cluster["certificate-authority-data"]),
            server: cluster["server"].clone(),
            user: entry("user", &context["user"]),
            namespace: context["namespace"].clone(),
        }
    }
}

fn public_key(encoded: &Value) -> Option<Vec<u8>> {
    let ByteString(pem) = serde_json::from_value(encoded.clone()).ok()?;
    let mut store = RootCertStore::empty();
    store.add(CertificateDer::from_pem_slice(&pem).ok()?).ok()?;
    Some(store.roots.first()?.subject_public_key_info.to_vec())
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Default,
    Listed,
    Ambiguous,
}

/// Chooses between the default context and that of `KUBECONFIG`. `has_data_dir`: the other variable names the default.
///
/// The default wins where both mean the same, since only then do `kubeconfig --login` and a rekey know the node.
fn choose(default: Option<&Context>, listed: Option<&Context>, has_data_dir: bool) -> Choice {
    match (default, listed) {
        (Some(default), Some(listed)) if default == listed => Choice::Default,
        _ if !has_data_dir => Choice::Listed,
        (None, _) | (_, None) => Choice::Default,
        (Some(default), Some(listed)) if default.authority != listed.authority => Choice::Ambiguous,
        (Some(default), Some(listed))
            if (&default.user, &default.namespace) == (&listed.user, &listed.namespace) =>
        {
            Choice::Default
        }
        (Some(_), Some(_)) => Choice::Listed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Choice::{Ambiguous, Default, Listed};
    use serde_json::json;

    #[test]
    fn the_variable_is_obeyed_and_two_variables_must_agree() {
        let own =
            Context { authority: Some(vec![1]), server: json!("a"), user: json!(0), namespace: Value::Null };
        for (listed, alone, with_data_dir) in [
            (Some(own.clone()), Default, Default),
            (Some(Context { server: json!("b"), ..own.clone() }), Listed, Default),
            (Some(Context { user: json!(1), ..own.clone() }), Listed, Listed),
            (Some(Context { namespace: json!("ann"), ..own.clone() }), Listed, Listed),
            (Some(Context { authority: Some(vec![2]), ..own.clone() }), Listed, Ambiguous),
            (Some(Context::default()), Listed, Ambiguous),
            (None, Listed, Default),
        ] {
            let chosen = [false, true].map(|has_data_dir| choose(Some(&own), listed.as_ref(), has_data_dir));
            assert_eq!(chosen, [alone, with_data_dir], "{listed:?}");
        }
        assert_eq!(
            [false, true].map(|has_data_dir| choose(None, Some(&own), has_data_dir)),
            [Listed, Default]
        );
    }

    #[test]
    fn only_the_current_context_counts() {
        let named = |kind: &str, [a, b]: [Value; 2]| json!([{"name": "a", kind: a}, {"name": "b", kind: b}]);
        let config = json!({
            "current-context": "b",
            "contexts": named("context", ["a", "b"].map(|name| json!({"cluster": name, "user": name}))),
            "clusters": named("cluster", ["one", "two"].map(|server| json!({"server": server}))),
            "users": named("user", ["x", "y"].map(|token| json!({"token": token}))),
        });
        let context = Context::of(&config);
        assert_eq!((context.server, context.user), (json!("two"), json!({"token": "y"})));
        assert_eq!(Context::of(&json!([1])), Context::default());
    }
}
