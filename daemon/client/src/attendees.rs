//! `gaggle invite --users`: for each attendee a namespace under Pod Security, a quota and a kubeconfig that expires.

use crate::connection::{Connection, JSON};
use crate::{Place, duration, kubeconfig, platform, say};
use anyhow::{Context, bail};
use axum::http::Method;
use gaggle_base::files::{self, Flush};
use gaggle_client_base::flags::{parse_cpu, parse_memory};
use gaggle_sched::storage::{MAX_VOLUME_BYTES, MAX_VOLUME_FILES};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Marks the namespaces that this command made.
const LABEL: &str = "gaggle.dev/attendee";
const APPLY: &str = "application/apply-patch+yaml";

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Accounts")]
pub struct AttendeeArgs {
    /// Create N accounts instead. Run it again to renew their kubeconfigs or change their quotas
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=999))]
    users: Option<u16>,
    /// Lifetime of the kubeconfigs
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse, requires = "users", default_value = "8h")]
    lifetime: Duration,
    /// The CPUs that the pods of one attendee may request
    #[arg(long, value_name = "CORES", value_parser = parse_cpu, requires = "users", default_value = "4")]
    cpu: String,
    /// The memory that the pods of one attendee may request
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, requires = "users", default_value = "8Gi")]
    memory: String,
    /// The most that the volumes of one attendee may hold
    #[arg(long, value_name = "SIZE", value_parser = parse_memory, requires = "users")]
    storage: Option<String>,
    /// The most files in the volumes of one attendee
    #[arg(long, value_name = "N", requires = "users")]
    files: Option<u32>,
    /// The directory for the kubeconfigs
    #[arg(short, long, value_name = "DIR", requires = "users", default_value = "attendees")]
    output: PathBuf,
}

impl AttendeeArgs {
    pub fn are_wanted(&self) -> bool {
        self.users.is_some()
    }
}

/// `server`: the `HOST:PORT` of the API in the kubeconfigs.
pub async fn create(place: &Place, args: &AttendeeArgs, server: &str) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let names: Vec<_> =
        (1..=args.users.unwrap_or_default()).map(|number| format!("attendee-{number:02}")).collect();
    let namespaces = connection.get("/api/v1/namespaces", JSON).await?;
    for metadata in
        namespaces["items"].as_array().into_iter().flatten().map(|namespace| &namespace["metadata"])
    {
        let name = names.iter().find(|name| metadata["name"] == name.as_str());
        if let Some(name) = name.filter(|_| metadata["labels"][LABEL].is_null()) {
            bail!(
                "the namespace {name} exists, and is not an attendee's: delete it, or label it {LABEL}=true"
            );
        }
    }
    platform::choose_file_user(&[(args.output.clone(), platform::Need::Write)])?;
    platform::create_dir_all(&args.output).with_context(|| format!("--output {}", args.output.display()))?;
    for name in &names {
        // The limits go first, so that nobody has a role without them.
        for (path, object) in objects(name, args) {
            connection
                .write(
                    Method::PATCH,
                    &format!("{path}?fieldManager=gaggle-invite&force=true"),
                    APPLY,
                    &object,
                )
                .await?;
        }
        let text = kubeconfig::for_editor(place, name, server, args.lifetime).await?;
        let file_name = format!("{name}.kubeconfig");
        let file = args.output.join(&file_name);
        write_private(&args.output, &file_name, &text)
            .with_context(|| format!("cannot write {}", file.display()))?;
        say(&file.display().to_string());
    }
    Ok(())
}

/// Each with its path.
fn objects(name: &str, args: &AttendeeArgs) -> [(String, Value); 3] {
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

fn write_private(dir: &Path, name: &str, text: &str) -> std::io::Result<()> {
    files::replace(&dir.join(name), text.as_bytes(), Flush::Nothing)?;
    platform::give_to_invoker(dir, [name.as_ref()])
}
