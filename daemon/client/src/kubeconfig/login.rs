//! `gaggle kubeconfig --login`: a user's kubeconfig, installed where that login's commands find it.

use super::{Grant, KubeconfigArgs, bind, bindings_of, render};
use crate::connection::Connection;
use crate::failure::Usage;
use crate::platform::Owner;
use crate::{Place, say};
use anyhow::{Context, Result, ensure};
use gaggle_client_base::logins::Logins;
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

const DEFAULT_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// Reads the cluster's status, its images and the health of its volumes. A role in one namespace cannot grant these.
const STATUS_ROLE: &str = "gaggle:aggregate-to-view";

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
    let held = bindings_of(&connection, login).await?.into_iter().map(|binding| binding.grant);
    let grant = choose(args.role, args.namespace, held.collect());
    let lifetime = args.lifetime.unwrap_or(DEFAULT_LIFETIME);
    let args = KubeconfigArgs {
        user: Some(login.into()),
        role: Some(grant.role.clone()),
        namespace: grant.namespace.clone(),
        lifetime: Some(lifetime),
        ..args
    };
    let kubeconfig = render(place, &args).await?;
    bind(&connection, login, STATUS_ROLE, None).await?;

    let data_dir = place.kubeconfig.is_none().then(|| place.data_dir()).transpose()?;
    let file = Logins::here().install(login, owner, data_dir.as_deref(), &kubeconfig);
    let file =
        file.with_context(|| format!("cannot install the kubeconfig of {login} in {}", Logins::here()))?;
    let until = (Timestamp::now() + lifetime).strftime("%F %R UTC");
    say(&format!("{login} can use gaggle on this computer without sudo until {until}, with {grant}"));
    say(&format!("kubectl needs KUBECONFIG={}", file.display()));
    Ok(())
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
