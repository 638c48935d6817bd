//! What to do about a missing or refused credential.

use crate::Place;
use crate::logins::Logins;
use crate::platform;
use gaggle_base::paths::ROOT_DATA_DIR;
use kube::core::Status;
use std::path::Path;

/// Adds the administrator's command to a gaggle node's refusal. `login` is the one whose kubeconfig was used.
pub(super) fn add(status: &mut Status, login: Option<&str>) {
    let command = |user: &str| match login {
        Some(login) => format!("sudo gaggle kubeconfig --login {login}"),
        None => format!("sudo gaggle kubeconfig --user {user}"),
    };
    let remedy = match (status.code, refused_user(&status.message)) {
        (401, _) => format!(
            "Your access has expired or was revoked. An administrator can renew it with `{}`",
            command("NAME")
        ),
        (403, Some(_)) if status.message.contains("\"/gaggle/v1/recover\"") => {
            "An administrator can run `sudo gaggle recover` on a node".to_owned()
        }
        (403, Some(user)) => format!(
            "An administrator can run the command with sudo, or change your access with `{} --role ROLE [-n NAMESPACE]`",
            command(user)
        ),
        _ => return,
    };
    status.message = format!("{}. {remedy}", status.message);
}

/// The person whom RBAC has refused. Quotas and Pod Security also answer 403, but no role helps there.
fn refused_user(message: &str) -> Option<&str> {
    let (user, _) = message.split_once("forbidden: User \"")?.1.split_once("\" cannot ")?;
    (!user.starts_with("system:")).then_some(user)
}

/// For a user who cannot read a daemon's data directory.
pub(crate) fn for_closed_directory() -> String {
    for_login(&platform::login_name().unwrap_or_else(|| "LOGIN".into()), Logins::here().own(None).is_some())
}

fn for_login(login: &str, has_kubeconfig: bool) -> String {
    let command = format!("`sudo gaggle kubeconfig --login {login}`");
    match has_kubeconfig {
        true => format!(
            "use sudo. The access from {command} does not apply with KUBECONFIG set, to another data directory, or to \
             commands that control the node"
        ),
        false => format!("use sudo, or ask an administrator to run {command} on this computer"),
    }
}

/// Whether the user has probably overlooked root's daemon, which is the usual one on a lab's desktop.
pub(crate) fn is_roots_daemon_meant(place: &Place) -> bool {
    place.data_dir.is_none()
        && !gaggle_base::platform::is_root()
        && (Path::new(ROOT_DATA_DIR).exists() || Logins::here().own(None).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_remedy(code: u16, message: &str, login: Option<&str>) -> String {
        let mut status = Status { code, ..Status::failure(message, "") };
        add(&mut status, login);
        status.message
    }

    #[test]
    fn only_refusals_that_a_credential_or_role_would_end_name_the_command() {
        let refused = "pods is forbidden: User \"ben\" cannot list resource \"pods\"";
        assert!(with_remedy(403, refused, Some("ben")).contains("kubeconfig --login ben --role ROLE"));
        assert!(with_remedy(403, refused, None).contains("kubeconfig --user ben --role ROLE"));
        assert!(
            with_remedy(401, "Unauthorized", Some("ben")).ends_with("`sudo gaggle kubeconfig --login ben`")
        );
        for message in [
            "pods \"a\" is forbidden: exceeded quota",
            "pods is forbidden: User \"system:serviceaccount:a:b\" cannot list resource \"pods\"",
        ] {
            assert_eq!(with_remedy(403, message, Some("ben")), message);
        }
    }
}
