//! `gaggle kubeconfig --login`: a user's kubeconfig, installed where that login's commands find it.

use super::{KubeconfigArgs, admit, render};
use crate::say;
use anyhow::{Context, Result, ensure};
use gaggle_client_base::Place;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::logins::Logins;
use gaggle_client_base::platform::Owner;
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

const DEFAULT_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

pub(super) async fn run(place: &Place, login: &str, args: &KubeconfigArgs) -> Result<()> {
    ensure!(
        gaggle_base::platform::is_root(),
        "--login needs root: run `sudo gaggle kubeconfig --login {login}`"
    );
    let owner = Owner::named(login).with_context(|| format!("cannot look up the login {login}"))?;
    let unknown = format!("this computer has no login {login}; for another computer, use --user {login}");
    let owner = owner.ok_or(Usage(unknown))?;
    ensure!(login != "root", Usage("root has the administrator's access already; name another login".into()));

    let lifetime = args.lifetime.unwrap_or(DEFAULT_LIFETIME);
    let (account, notes) = admit(place, login, args.role.as_deref(), &args.namespace, lifetime).await?;
    notes.iter().for_each(|note| say(note));
    let kubeconfig = render(place, args.server.as_deref(), Some(&account))?;

    let data_dir = place.kubeconfig.is_none().then(|| place.data_dir()).transpose()?;
    let file = Logins::here().install(login, owner, data_dir.as_deref(), &kubeconfig);
    let file =
        file.with_context(|| format!("cannot install the kubeconfig of {login} in {}", Logins::here()))?;
    let until = (Timestamp::now() + lifetime).strftime("%F %R UTC");
    let grants = Vec::from_iter(account.grants.iter().map(ToString::to_string)).join(" and ");
    say(&format!("{login} can use gaggle on this computer without sudo until {until}, with {grants}"));
    say(&format!("kubectl needs KUBECONFIG={}", file.display()));
    Ok(())
}
