//! `gaggle kubeconfig`: what kubectl and every other Kubernetes client need to reach the cluster, as its administrator
//! or as a user with a role.

mod login;

use super::Place;
use super::connection::{Connection, JSON, RequestError, kubeconfig_file, read_kubeconfig};
use crate::duration;
use anyhow::{Context, bail, ensure};
use axum::http::{Method, Uri};
use gaggle_client_base::logins::Logins;
use gaggle_model::format::{document, yaml};
use serde_json::{Value, json};
use std::fmt;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// Print a kubeconfig for kubectl, or let a login use gaggle without sudo
///
/// Without --user it holds the administrator's token: protect it like the passphrase.
/// With --user it grants one role for a limited time, cluster-wide or in one namespace.
/// With --login it is installed for that login of this computer, whose commands then need no sudo and no flag.
/// The role edit can create pods, which amounts to root on the nodes unless the namespace enforces Pod Security.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES, group = clap::ArgGroup::new("grant").multiple(true))]
pub struct KubeconfigArgs {
    /// The node to connect to; every node serves the API [default: this node]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// For this user instead of the administrator
    #[arg(long, value_name = "NAME", group = "holder", conflicts_with = "revoke")]
    user: Option<String>,
    /// Install it for this login. Without --role, the login keeps its role, or gets edit in one namespace
    #[arg(long, value_name = "NAME", groups = ["holder", "grant"], conflicts_with = "revoke")]
    login: Option<String>,
    /// The role to grant: view, edit, admin, cluster-admin or another ClusterRole
    #[arg(long, value_name = "ROLE", group = "grant", requires = "holder")]
    role: Option<String>,
    /// Grant the role only in this namespace [default: cluster-wide; for --login without --role: default]
    #[arg(short = 'n', long, value_name = "NAMESPACE", requires = "grant")]
    namespace: Option<String>,
    /// Lifetime of the token, such as 30m, 8h or 720h; at most a year [default: 8h; for --login: 365d]
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse, requires = "holder")]
    lifetime: Option<Duration>,
    /// Revoke all of a user's kubeconfigs and the roles granted with them
    #[arg(long, value_name = "NAME", conflicts_with_all = ["server"])]
    revoke: Option<String>,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle kubeconfig --login ben                                 Ben needs no sudo on this computer
  sudo gaggle kubeconfig --login ann -n ann                          the same, apart from the others
  gaggle kubeconfig > ~/.kube/gaggle && chmod 600 ~/.kube/gaggle
  KUBECONFIG=~/.kube/gaggle kubectl get nodes
  gaggle kubeconfig --server pc7.lab.example > laptop.kubeconfig     for a laptop that is not a node
  gaggle kubeconfig --user ann --role view --for 8h > ann.kubeconfig
  gaggle kubeconfig --user ben --role edit -n physics --for 720h --server pc7 > ben.kubeconfig
  gaggle kubeconfig --revoke ann";

const DEFAULT_LIFETIME: Duration = Duration::from_secs(8 * 3600);
const STATUS_ROLE: &str = "gaggle:aggregate-to-view";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// On bindings that were made here: whose they are.
const USER_ANNOTATION: &str = "gaggle.dev/user";

pub async fn run(place: &Place, args: KubeconfigArgs) -> anyhow::Result<()> {
    if let Some(user) = &args.revoke {
        return revoke(place, user).await;
    }
    if let Some(login) = args.login.clone() {
        return login::run(place, &login, args).await;
    }
    Ok(std::io::stdout().write_all(render(place, &args).await?.as_bytes())?)
}

fn editor(user: &str, server: Option<&str>, lifetime: Duration) -> KubeconfigArgs {
    KubeconfigArgs {
        server: server.map(Into::into),
        user: Some(user.into()),
        role: Some("edit".into()),
        namespace: Some(user.into()),
        login: None,
        lifetime: Some(lifetime),
        revoke: None,
    }
}

/// Grants `edit` in the namespace of the user's name, and returns the user's kubeconfig.
pub(crate) async fn for_editor(
    place: &Place,
    user: &str,
    server: &str,
    lifetime: Duration,
) -> anyhow::Result<String> {
    render(place, &editor(user, Some(server), lifetime)).await
}

/// The same, with only the token.
pub(crate) async fn editor_token(
    connection: &Connection,
    user: &str,
    lifetime: Duration,
) -> anyhow::Result<String> {
    token(connection, user, &editor(user, None, lifetime)).await
}

/// Lets a user run `gaggle status` and `gaggle image ls`. A role in one namespace cannot grant these.
pub(crate) async fn grant_status(connection: &Connection, user: &str) -> anyhow::Result<()> {
    bind(connection, user, STATUS_ROLE, None).await
}

/// Whether `file` lacks the token of `own`. False if either cannot be read.
pub(crate) fn is_another_users(file: &Path, own: &Path) -> bool {
    let lacks_token = || {
        let own = parse(&std::fs::read_to_string(own).ok()?).ok()?;
        Some(!std::fs::read_to_string(file).ok()?.contains(own["users"][0]["user"]["token"].as_str()?))
    };
    lacks_token().unwrap_or(false)
}

async fn render(place: &Place, args: &KubeconfigArgs) -> anyhow::Result<String> {
    let file = kubeconfig_file(place)?;
    let text = read_kubeconfig(place, &file)?;
    let mut config = parse(&text).with_context(|| format!("{} is not a kubeconfig", file.display()))?;
    if let Some(server) = &args.server {
        set_server(&mut config, server).with_context(|| file.display().to_string())?;
    }
    if let Some(user) = &args.user {
        let connection = Connection::open(place).await?;
        let token = token(&connection, user, args).await?;
        set_user(&mut config, user, &token, args.namespace.as_deref())
            .with_context(|| file.display().to_string())?;
    }
    // Untouched, it is printed as it is.
    Ok(if args.server.is_some() || args.user.is_some() { yaml::to_string(&config) } else { text })
}

fn parse(text: &str) -> anyhow::Result<Value> {
    let config = document::read_one(text.as_bytes()).map_err(anyhow::Error::msg)?.value;
    ensure!(config.is_object(), "it is not a mapping");
    Ok(config)
}

/// Gives a user the role that is asked for, and has a token signed.
async fn token(connection: &Connection, user: &str, args: &KubeconfigArgs) -> anyhow::Result<String> {
    // Signed first: a name that is none, or a time that is none, changes nothing.
    let asked =
        json!({"name": user, "seconds": duration::whole_seconds(args.lifetime.unwrap_or(DEFAULT_LIFETIME))});
    let issued = connection.write(Method::POST, "/gaggle/v1/users", JSON, &asked).await?;
    let token = issued["token"].as_str().context("the daemon's answer has no token")?;
    if let Some(role) = &args.role {
        bind(connection, user, role, args.namespace.as_deref()).await?;
    }
    Ok(token.to_owned())
}

async fn bind(
    connection: &Connection,
    user: &str,
    role: &str,
    namespace: Option<&str>,
) -> anyhow::Result<()> {
    ensure!(is_segment(role), "--role {role}: invalid ClusterRole name");
    match connection.get(&format!("{RBAC}/clusterroles/{role}"), JSON).await {
        Ok(_) => {}
        Err(RequestError::Refused(status)) if status.code == 404 => {
            bail!(
                "--role {role}: there is no such ClusterRole; view, edit, admin and cluster-admin are always there"
            )
        }
        Err(error) => return Err(error.into()),
    }
    let path = match namespace {
        Some(namespace) => {
            ensure!(is_segment(namespace), "--namespace {namespace}: invalid namespace name");
            format!("{RBAC}/namespaces/{namespace}/rolebindings")
        }
        None => format!("{RBAC}/clusterrolebindings"),
    };
    let group = "rbac.authorization.k8s.io";
    let binding = json!({
        "apiVersion": format!("{group}/v1"),
        "kind": if namespace.is_some() { "RoleBinding" } else { "ClusterRoleBinding" },
        "metadata": {"name": format!("gaggle-user:{user}:{role}"), "annotations": {USER_ANNOTATION: user}},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": group, "kind": "User", "name": user}],
    });
    match connection.write(Method::POST, &path, JSON, &binding).await {
        Ok(_) => Ok(()),
        // He has it already.
        Err(RequestError::Refused(status)) if status.reason == "AlreadyExists" => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// A role, in one namespace or in all.
#[derive(Debug, PartialEq)]
struct Grant {
    role: String,
    namespace: Option<String>,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "the role {} in the namespace {namespace}", self.role),
            None => write!(f, "the role {} in all namespaces", self.role),
        }
    }
}

struct Binding {
    path: String,
    user: String,
    grant: Grant,
}

/// The bindings that this command has made.
async fn bindings(connection: &Connection) -> anyhow::Result<Vec<Binding>> {
    let mut bindings = Vec::new();
    for plural in ["clusterrolebindings", "rolebindings"] {
        let list = connection.get(&format!("{RBAC}/{plural}"), JSON).await?;
        for binding in list["items"].as_array().into_iter().flatten() {
            let metadata = &binding["metadata"];
            let Some(user) = metadata["annotations"][USER_ANNOTATION].as_str() else { continue };
            let name = metadata["name"].as_str().unwrap_or_default();
            let namespace = metadata["namespace"].as_str().map(str::to_owned);
            let path = match &namespace {
                Some(namespace) => format!("{RBAC}/namespaces/{namespace}/{plural}/{name}"),
                None => format!("{RBAC}/{plural}/{name}"),
            };
            let role = binding["roleRef"]["name"].as_str().unwrap_or_default().to_owned();
            bindings.push(Binding { path, user: user.to_owned(), grant: Grant { role, namespace } });
        }
    }
    Ok(bindings)
}

async fn revoke(place: &Place, user: &str) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    connection.write(Method::POST, "/gaggle/v1/revocations", JSON, &json!({"name": user})).await?;
    super::say(&format!("revoked all kubeconfigs of {user}"));
    for Binding { path, grant, .. } in
        bindings(&connection).await?.into_iter().filter(|held| held.user == user)
    {
        match connection.write(Method::DELETE, &path, JSON, &json!({})).await {
            Ok(_) => {}
            Err(RequestError::Refused(status)) if status.code == 404 => {}
            Err(error) => return Err(error.into()),
        }
        let at =
            grant.namespace.map(|namespace| format!(" in the namespace {namespace}")).unwrap_or_default();
        super::say(&format!("removed the role {} from {user}{at}", grant.role));
    }
    if place.kubeconfig.is_none() && gaggle_base::platform::is_root() {
        let logins = Logins::here();
        let removed = logins.remove(user, &place.data_dir()?);
        if removed.with_context(|| format!("cannot remove the revoked kubeconfig from {logins}"))? {
            super::say(&format!("removed the kubeconfig of the login {user} from {logins}"));
        }
    }
    Ok(())
}

/// What can stand in a path as it is.
fn is_segment(name: &str) -> bool {
    let is_written = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | ':');
    !name.is_empty() && name.chars().all(is_written) && !matches!(name, "." | "..")
}

/// The same kubeconfig for a user with a token.
fn set_user(config: &mut Value, user: &str, token: &str, namespace: Option<&str>) -> anyhow::Result<()> {
    config["users"] = json!([{"name": user, "user": {"token": token}}]);
    let contexts = config.get_mut("contexts").and_then(Value::as_array_mut);
    for context in contexts.context("it has no contexts")? {
        context["context"]["user"] = user.into();
        if let Some(namespace) = namespace {
            context["context"]["namespace"] = namespace.into();
        }
    }
    Ok(())
}

/// The same kubeconfig for another desktop; its certificate is checked by the server name that it names, not
/// by its address.
fn set_server(config: &mut Value, server: &str) -> anyhow::Result<()> {
    const DEFAULT_PORT: u16 = gaggle_base::paths::DEFAULT_API_PORT;
    let bare = server.strip_prefix("https://").unwrap_or(server).trim_end_matches('/');
    let parsed = format!("https://{bare}").parse::<Uri>();
    let parsed = parsed.with_context(|| format!("--server {server}: write HOST or HOST:PORT"))?;
    ensure!(parsed.path() == "/" && parsed.query().is_none(), "--server {server}: write HOST or HOST:PORT");
    let host = parsed.host().with_context(|| format!("--server {server} names no host"))?;
    let url = format!("https://{host}:{}", parsed.port_u16().unwrap_or(DEFAULT_PORT));
    let clusters = config.get_mut("clusters").and_then(Value::as_array_mut);
    for cluster in clusters.context("it lists no clusters")? {
        cluster["cluster"]["server"] = Value::String(url.clone());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "clusters:\n- name: gaggle\n  cluster:\n    server: https://127.0.0.1:6443\n    \
                        tls-server-name: gaggle\n";

    fn with_server(text: &str, server: &str) -> anyhow::Result<String> {
        let mut config = parse(text)?;
        set_server(&mut config, server)?;
        Ok(yaml::to_string(&config))
    }

    #[test]
    fn a_users_kubeconfig_holds_nothing_of_the_administrators() {
        let admin = "users:\n- name: root\n  user:\n    token: secret\ncontexts:\n- name: gaggle\n  context:\n    \
                     cluster: c\n    user: root\n";
        let mut config = parse(admin).unwrap();
        set_user(&mut config, "ann", "t", Some("physics")).unwrap();
        let text = yaml::to_string(&config);
        assert!(!text.contains("secret") && !text.contains("root"), "{text}");
        assert!(
            text.contains("token: t") && text.contains("user: ann") && text.contains("namespace: physics")
        );
    }

    #[test]
    fn another_server_replaces_the_address_only() {
        for (server, url) in [
            ("pc7", "https://pc7:6443"),
            ("10.0.0.7:7443", "https://10.0.0.7:7443"),
            ("https://pc7/", "https://pc7:6443"),
            ("[fd00::7]", "https://[fd00::7]:6443"),
        ] {
            let text = with_server(FILE, server).unwrap();
            assert!(text.contains(url) && text.contains("tls-server-name: gaggle"), "{text}");
        }
        for server in ["", "a b", "pc7/path", "pc7?x"] {
            assert!(with_server(FILE, server).is_err(), "{server:?} was taken");
        }
        assert!(with_server("{}", "pc7").is_err());
    }
}
