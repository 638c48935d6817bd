//! `gaggle kubeconfig --login`: a user's kubeconfig, installed where that login's commands find it.

use super::{Binding, Grant, KubeconfigArgs, STATUS_ROLE, bindings, grant_status, is_segment, render};
use crate::connection::{Connection, JSON, RequestError};
use crate::failure::Usage;
use crate::platform::Owner;
use crate::{Place, say};
use anyhow::{Context, Result, ensure};
use axum::http::Method;
use gaggle_client_base::logins::Logins;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const DEFAULT_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

pub async fn run(place: &Place, login: &str, args: KubeconfigArgs) -> Result<()> {
    ensure!(
        gaggle_base::platform::is_root(),
        "--login needs root: run `sudo gaggle kubeconfig --login {login}`"
    );
    let owner = Owner::named(login).with_context(|| format!("cannot look up the login {login}"))?;
    let unknown = format!("this computer has no login {login}; for another computer, use --user {login}");
    let owner = owner.ok_or(Usage(unknown))?;
    ensure!(login != "root", Usage("root has the administrator's access already; name another login".into()));

    let connection = Connection::open(place).await?;
    let (held, others): (Vec<_>, Vec<_>) =
        bindings(&connection).await?.into_iter().partition(|binding| binding.user == login);
    let grant = choose(args.role, args.namespace, held.into_iter().map(|binding| binding.grant).collect());
    if let Some(namespace) = &grant.namespace {
        create_namespace(&connection, namespace).await?;
    }
    let lifetime = args.lifetime.unwrap_or(DEFAULT_LIFETIME);
    let args = KubeconfigArgs {
        user: Some(login.into()),
        role: Some(grant.role.clone()),
        namespace: grant.namespace.clone(),
        lifetime: Some(lifetime),
        ..args
    };
    let kubeconfig = render(place, &args).await?;
    grant_status(&connection, login).await?;

    let data_dir = place.kubeconfig.is_none().then(|| place.data_dir()).transpose()?;
    let file = Logins::here().install(login, owner, data_dir.as_deref(), &kubeconfig);
    let file =
        file.with_context(|| format!("cannot install the kubeconfig of {login} in {}", Logins::here()))?;
    let until = (Timestamp::now() + lifetime).strftime("%F %R UTC");
    say(&format!("{login} can use gaggle on this computer without sudo until {until}, with {grant}"));
    say(&format!("kubectl needs KUBECONFIG={}", file.display()));
    if let Some(names) = sharers(&grant, &others) {
        say(&format!(
            "{login} and {names} can change each other's runs, results and installed packages. To keep {login} apart, \
             use --revoke {login}, and then --login {login} -n {login}"
        ));
    }
    Ok(())
}

async fn create_namespace(connection: &Connection, name: &str) -> Result<()> {
    ensure!(is_segment(name), "--namespace {name}: invalid namespace name");
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    match connection.write(Method::POST, "/api/v1/namespaces", JSON, &namespace).await {
        Ok(_) => say(&format!("created the namespace {name}")),
        Err(RequestError::Refused(status)) if status.reason == "AlreadyExists" => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The other users who edit the namespace that this grant lets a user edit.
fn sharers(grant: &Grant, others: &[Binding]) -> Option<String> {
    let edits = |grant: &Grant| grant.namespace.is_some() && matches!(grant.role.as_str(), "edit" | "admin");
    let sharers =
        others.iter().filter(|other| edits(&other.grant) && other.grant.namespace == grant.namespace);
    let names: BTreeSet<&str> = sharers.map(|other| other.user.as_str()).collect();
    (edits(grant) && !names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

/// Without flags, a renewal or a second computer must not widen what the user holds.
fn choose(role: Option<String>, namespace: Option<String>, held: Vec<Grant>) -> Grant {
    if let Some(role) = role {
        return Grant { role, namespace };
    }
    let mut held: Vec<_> = held.into_iter().filter(|grant| grant.role != STATUS_ROLE).collect();
    // The namespace becomes the login's default, so one in which it can work comes first.
    held.sort_by_key(|grant| (grant.role == "view", grant.namespace.is_none()));
    let kept = held.into_iter().find(|grant| namespace.is_none() || grant.namespace == namespace);
    kept.unwrap_or_else(|| Grant {
        role: "edit".into(),
        namespace: namespace.or_else(|| Some("default".into())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: &str, namespace: Option<&str>) -> Grant {
        Grant { role: role.into(), namespace: namespace.map(Into::into) }
    }

    #[test]
    fn a_login_edits_one_namespace_and_a_renewal_adds_no_role() {
        let status = || grant(STATUS_ROLE, None);
        let class = || grant("edit", Some("class"));
        let view = || grant("view", None);
        assert_eq!(choose(None, None, vec![status()]), grant("edit", Some("default")));
        assert_eq!(choose(None, None, vec![status(), view(), class()]), class());
        assert_eq!(choose(None, None, vec![status(), view()]), view());
        assert_eq!(choose(None, Some("class".into()), vec![view()]), class());
        assert_eq!(choose(Some("view".into()), None, vec![class()]), view());
    }
}
