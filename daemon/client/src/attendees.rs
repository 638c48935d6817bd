//! The accounts of `gaggle invite`: for each attendee a namespace under Pod Security, a quota and a kubeconfig that expires.

use crate::{kubeconfig, say};
use anyhow::{Context, bail};
use axum::http::Method;
use gaggle_base::files::{self, Flush};
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::flags::{parse_cpu, parse_memory};
use gaggle_client_base::json::items;
use gaggle_client_base::{Place, duration, platform};
use gaggle_sched::storage::{MAX_VOLUME_BYTES, MAX_VOLUME_FILES};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Marks the namespaces that this command made.
pub(crate) const LABEL: &str = "gaggle.dev/attendee";
const APPLY: &str = "application/apply-patch+yaml";
/// Thirty attendees stay within the smallest cluster's limit of files.
const DEFAULT_FILES: u32 = 8000;
const DEFAULT_STORAGE: &str = "10Gi";
/// Of each kind in [`COUNTED`], since every laptop stores them all.
const MAX_OBJECTS: &str = "200";
/// Finished pods are not among them: a run of `gaggle map` would wait for ever.
const COUNTED: [&str; 15] = [
    "configmaps",
    "secrets",
    "services",
    "serviceaccounts",
    "persistentvolumeclaims",
    "replicationcontrollers",
    "deployments.apps",
    "replicasets.apps",
    "statefulsets.apps",
    "daemonsets.apps",
    "jobs.batch",
    "cronjobs.batch",
    "workflows.argoproj.io",
    "workflowtemplates.argoproj.io",
    "cronworkflows.argoproj.io",
];

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Accounts")]
#[expect(missing_docs, reason = "doc comments here are help text")]
pub struct AttendeeArgs {
    /// Create N accounts instead. Run it again to renew their kubeconfigs or change their quotas
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=999), group = "made")]
    users: Option<u16>,
    /// Lifetime of the kubeconfigs, or of the invitation and its accounts
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse, requires = "made", default_value = "8h")]
    lifetime: Duration,
    /// The CPUs that the pods of one attendee may request
    #[arg(long, value_name = "CORES", value_parser = parse_cpu, requires = "made", default_value = "4")]
    cpu: String,
    /// The memory that the pods of one attendee may request
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, requires = "made", default_value = "8Gi")]
    memory: String,
    /// The most that the volumes of one attendee may hold [default: 10Gi]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, requires = "made")]
    storage: Option<String>,
    /// The most files in the volumes of one attendee [default: 8000]
    #[arg(long, value_name = "N", requires = "made")]
    files: Option<u32>,
    /// Has no effect, since accounts are always isolated
    #[arg(long, requires = "users", hide = true)]
    isolate: bool,
    /// The directory for the kubeconfigs
    #[arg(short, long, value_name = "DIR", requires = "users", default_value = "attendees")]
    output: PathBuf,
}

impl AttendeeArgs {
    /// Whether `--users` was given.
    pub fn are_wanted(&self) -> bool {
        self.users.is_some()
    }

    /// The value of `--for`.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    /// The limits that the options give.
    pub fn limits(&self) -> Limits {
        Limits {
            cpu: self.cpu.clone(),
            memory: self.memory.clone(),
            storage: self.storage.clone().or_else(|| Some(DEFAULT_STORAGE.into())),
            files: self.files.or(Some(DEFAULT_FILES)),
            is_isolated: true,
        }
    }
}

/// What one attendee may use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Limits {
    cpu: String,
    memory: String,
    storage: Option<String>,
    files: Option<u32>,
    /// Always true. It is part of an invitation's stored terms.
    is_isolated: bool,
}

/// Creates or renews one account, whose namespace has its name. Returns a token.
pub async fn create_one(
    place: &Place,
    name: &str,
    limits: &Limits,
    lifetime: Duration,
) -> anyhow::Result<String> {
    Ok(admit(place, &Connection::open(place).await?, name, limits, lifetime).await?.token)
}

/// The role comes last, so that nobody has it without the limits.
async fn admit(
    place: &Place,
    connection: &Connection,
    name: &str,
    limits: &Limits,
    lifetime: Duration,
) -> anyhow::Result<kubeconfig::Account> {
    for (path, object) in objects(name, limits).into_iter().chain(isolation(name)) {
        let path = format!("{path}?fieldManager=gaggle-invite&force=true");
        connection.write(Method::PATCH, &path, APPLY, &object).await?;
    }
    Ok(kubeconfig::admit(place, name, Some("edit"), &[name.to_owned()], lifetime).await?.0)
}

/// `server`: the `HOST:PORT` of the API in the kubeconfigs.
pub async fn create(place: &Place, args: &AttendeeArgs, server: &str) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let names: Vec<_> =
        (1..=args.users.unwrap_or_default()).map(|number| format!("attendee-{number:02}")).collect();
    let namespaces = connection.get("/api/v1/namespaces", JSON).await?;
    for metadata in items(&namespaces["items"]).iter().map(|namespace| &namespace["metadata"]) {
        let name = names.iter().find(|name| metadata["name"] == name.as_str());
        if let Some(name) = name.filter(|_| metadata["labels"][LABEL].is_null()) {
            bail!(
                "the namespace {name} exists, and is not an attendee's: delete it, or label it {LABEL}=true"
            );
        }
    }
    platform::choose_file_user(&[(args.output.clone(), platform::Need::Write)])?;
    platform::create_dir_all(&args.output).with_context(|| format!("--output {}", args.output.display()))?;
    let limits = args.limits();
    for name in &names {
        let account = admit(place, &connection, name, &limits, args.lifetime).await?;
        let text = kubeconfig::render(place, Some(server), Some(&account))?;
        let file_name = format!("{name}.kubeconfig");
        let file = args.output.join(&file_name);
        write_private(&args.output, &file_name, &text)
            .with_context(|| format!("cannot write {}", file.display()))?;
        say(&file.display().to_string());
    }
    Ok(())
}

/// Each with its path.
fn objects(name: &str, args: &Limits) -> [(String, Value); 3] {
    let path = format!("/api/v1/namespaces/{name}");
    let labels = json!({LABEL: "true", "pod-security.kubernetes.io/enforce": "baseline"});
    let stored =
        [(MAX_VOLUME_BYTES, args.storage.clone()), (MAX_VOLUME_FILES, args.files.map(|it| it.to_string()))];
    let stored: BTreeMap<_, _> =
        stored.into_iter().filter_map(|(name, limit)| Some((name, limit?))).collect();
    let mut namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
    if !stored.is_empty() {
        namespace["metadata"]["annotations"] = json!(stored);
    }
    // The last three would take ports of other people's laptops.
    let hard = json!({
        "requests.cpu": args.cpu, "requests.memory": args.memory, "pods": "50",
        "services.nodeports": "0", "services.loadbalancers": "0", "count/ingresses.networking.k8s.io": "0",
    });
    // The quota would refuse pods that request nothing.
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "100m", "memory": "128Mi"}}]);
    let object = |kind: &str, spec| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "attendee"}, "spec": spec});
    [
        (path.clone(), namespace),
        (format!("{path}/limitranges/attendee"), object("LimitRange", json!({"limits": limits}))),
        (format!("{path}/resourcequotas/attendee"), object("ResourceQuota", json!({"hard": hard}))),
    ]
}

/// What keeps attendees from each other, each with its path.
fn isolation(name: &str) -> [(String, Value); 3] {
    let quota = |quota: &str, spec: Value| {
        let object =
            json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": quota}, "spec": spec});
        (format!("/api/v1/namespaces/{name}/resourcequotas/{quota}"), object)
    };
    let counts: BTreeMap<_, _> =
        COUNTED.iter().map(|resource| (format!("count/{resource}"), MAX_OBJECTS)).collect();
    let classes = ["system-node-critical", "system-cluster-critical"];
    let critical =
        json!({"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": classes}]});
    let policy = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "attendee"},
        "spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [{"podSelector": {}}]}]},
    });
    [
        quota("attendee-objects", json!({"hard": counts})),
        quota("attendee-priority", json!({"hard": {"pods": "0"}, "scopeSelector": critical})),
        (format!("/apis/networking.k8s.io/v1/namespaces/{name}/networkpolicies/attendee"), policy),
    ]
}

fn write_private(dir: &Path, name: &str, text: &str) -> std::io::Result<()> {
    files::replace(&dir.join(name), text.as_bytes(), Flush::Nothing)?;
    platform::give_to_invoker(dir, [name.as_ref()])
}
