//! `gaggle kubeconfig`: what kubectl and every other Kubernetes client need to reach the cluster, as its administrator
//! or as a user with a role.

mod access;
mod bindings;
mod login;
mod upgrade;

pub(crate) use access::own_namespace;
pub(crate) use upgrade::reminder;

use super::{Place, say};
use access::Grant;
use anyhow::{Context, ensure};
use axum::http::Uri;
use bindings::Bindings;
use gaggle_client_base::connection::{Connection, kubeconfig_file, read_kubeconfig};
use gaggle_client_base::duration;
use gaggle_client_base::logins::Logins;
use gaggle_model::format::{document, yaml};
use gaggle_sched::storage::sharing::COMMON_NAMESPACE;
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;

/// Print a kubeconfig for kubectl, or let a login use gaggle without sudo
///
/// Without --user it holds the administrator's token: protect it like the passphrase.
/// With --user it is one person's, for a limited time.
/// With --login it is installed for that login of this computer, whose commands then need no sudo and no flag.
/// --role and -n state a person's whole access, and remove what earlier commands gave.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES, group = clap::ArgGroup::new("grant").multiple(true))]
pub struct KubeconfigArgs {
    /// The node to connect to; every node serves the API [default: this node]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// For this user instead of the administrator
    #[arg(long, value_name = "NAME", group = "holder", conflicts_with = "revoke")]
    user: Option<String>,
    /// Install it for this login. Without --role, the login keeps its access, or gets edit
    #[arg(long, value_name = "NAME", groups = ["holder", "grant"], conflicts_with = "revoke")]
    login: Option<String>,
    /// The role to grant: view, edit, admin, cluster-admin or another ClusterRole
    #[arg(long, value_name = "ROLE", group = "grant", requires = "holder")]
    role: Option<String>,
    /// Where the role applies, such as a group's namespace (may be repeated) [default: for edit and admin the user's own,
    /// otherwise all]
    #[arg(short = 'n', long, value_name = "NAMESPACE", requires = "grant")]
    namespace: Vec<String>,
    /// Lifetime of the token, such as 30m, 8h or 720h; at most a year [default: 8h; for --login: 365d]
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse, requires = "holder")]
    lifetime: Option<Duration>,
    /// Revoke all of a user's kubeconfigs and the roles granted with them
    #[arg(long, value_name = "NAME", conflicts_with_all = ["server"])]
    revoke: Option<String>,
    /// Give the users of 0.4.0 and before a namespace each, and only the role that they were granted last
    #[arg(long, conflicts_with_all = ["server", "holder", "revoke"])]
    upgrade: bool,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle kubeconfig --login ben                                 Ben needs no sudo on this computer
  sudo gaggle kubeconfig --login ann -n physics                      Ann shares all with the others in physics
  gaggle kubeconfig > ~/.kube/gaggle
  KUBECONFIG=~/.kube/gaggle kubectl get nodes
  gaggle kubeconfig --server pc7.lab.example > laptop.kubeconfig     for a laptop that is not a node
  gaggle kubeconfig --user ann --role view --for 8h > ann.kubeconfig
  gaggle kubeconfig --user ben --role edit --for 720h --server pc7 > ben.kubeconfig
  gaggle kubeconfig --revoke ann";

const DEFAULT_LIFETIME: Duration = Duration::from_secs(8 * 3600);

pub(crate) async fn run(place: &Place, args: KubeconfigArgs) -> anyhow::Result<()> {
    if let Some(user) = &args.revoke {
        return revoke(place, user).await;
    }
    if args.upgrade {
        return upgrade::run(&Connection::open(place).await?).await;
    }
    if let Some(login) = &args.login {
        return login::run(place, login, &args).await;
    }
    // Both can fail, so they come before anything is granted.
    gaggle_client_base::platform::make_stdout_private()?;
    render(place, args.server.as_deref(), None)?;
    let lifetime = args.lifetime.unwrap_or(DEFAULT_LIFETIME);
    let account = match (&args.user, &args.role) {
        (Some(user), Some(role)) => {
            let (account, notes) = admit(place, user, Some(role), &args.namespace, lifetime).await?;
            notes.iter().for_each(|note| eprintln!("{note}"));
            Some(account)
        }
        (Some(user), None) => {
            let token = sign(&Connection::open(place).await?, user, lifetime).await?;
            Some(Account { user: user.clone(), token, grants: Vec::new() })
        }
        (None, _) => None,
    };
    let kubeconfig = render(place, args.server.as_deref(), account.as_ref())?;
    Ok(std::io::stdout().write_all(kubeconfig.as_bytes())?)
}

/// A user with a token.
pub(crate) struct Account {
    user: String,
    pub token: String,
    /// The namespace of the first is the user's default.
    grants: Vec<Grant>,
}

/// Has a token signed, and gives the user the access that the options state. Also returns lines for the administrator.
pub(crate) async fn admit(
    place: &Place,
    user: &str,
    role: Option<&str>,
    namespaces: &[String],
    lifetime: Duration,
) -> anyhow::Result<(Account, Vec<String>)> {
    let connection = Connection::open(place).await?;
    // Signed first, so that an invalid name or lifetime changes nothing.
    let token = sign(&connection, user, lifetime).await?;
    let bindings = Bindings::read(&connection).await?;
    let grants = access::stated(user, role, namespaces, &bindings.held_by(user));
    if namespaces.is_empty() {
        bindings.check_own_namespace(user, &grants).await?;
    }
    let mut notes =
        upgrade::keep_datasets_readable(&connection, &bindings, &[(user, grants.clone())]).await?;
    notes.extend(bindings.replace(user, &grants).await?);
    for grant in grants.iter().filter(|grant| grant.edits()) {
        let mut others = Vec::from_iter(bindings.sharers(user, grant));
        others.extend((grant.namespace.as_deref() == Some(COMMON_NAMESPACE)).then_some("the administrator"));
        if !others.is_empty() {
            notes.push(format!(
                "{user} and {} can read and change each other's runs, volumes and Secrets. With --role {} and no -n, \
                 {user} gets a namespace of their own",
                others.join(", "),
                grant.role
            ));
        }
    }
    Ok((Account { user: user.into(), token, grants }, notes))
}

/// This computer's kubeconfig, with another node's address or for another user.
pub(crate) fn render(
    place: &Place,
    server: Option<&str>,
    account: Option<&Account>,
) -> anyhow::Result<String> {
    let file = kubeconfig_file(place)?;
    let text = read_kubeconfig(place, &file)?;
    let mut config = parse(&text).with_context(|| format!("{} is not a kubeconfig", file.display()))?;
    if let Some(server) = server {
        set_server(&mut config, server).with_context(|| file.display().to_string())?;
    }
    if let Some(Account { user, token, grants }) = account {
        let namespace = grants.iter().find_map(|grant| grant.namespace.as_deref());
        set_user(&mut config, user, token, namespace).with_context(|| file.display().to_string())?;
    }
    // Untouched, it is printed as it is.
    Ok(if server.is_some() || account.is_some() { yaml::to_string(&config) } else { text })
}

fn parse(text: &str) -> anyhow::Result<Value> {
    let config = document::read_one(text.as_bytes()).map_err(anyhow::Error::msg)?.value;
    ensure!(config.is_object(), "it is not a mapping");
    Ok(config)
}

async fn sign(connection: &Connection, user: &str, lifetime: Duration) -> anyhow::Result<String> {
    let asked = json!({"name": user, "seconds": duration::whole_seconds(lifetime)});
    let issued = connection.post("/gaggle/v1/users", &asked).await?;
    Ok(issued["token"].as_str().context("the daemon's answer has no token")?.to_owned())
}

async fn revoke(place: &Place, user: &str) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    connection.post("/gaggle/v1/revocations", &json!({"name": user})).await?;
    say(&format!("revoked all kubeconfigs of {user}"));
    let bindings = Bindings::read(&connection).await?;
    bindings.remove(user, &[]).await?.iter().chain(&bindings.made_elsewhere(user)).for_each(|line| say(line));
    if place.kubeconfig.is_none() && gaggle_base::platform::is_root() {
        let logins = Logins::here();
        let removed = logins.remove(user, &place.data_dir()?);
        if removed.with_context(|| format!("cannot remove the revoked kubeconfig from {logins}"))? {
            say(&format!("removed the kubeconfig of the login {user} from {logins}"));
        }
    }
    Ok(())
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
