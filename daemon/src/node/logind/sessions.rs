//! Login sessions, and which of them show that somebody uses the machine.

use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

const PROPERTIES: [&str; 7] = ["Class", "Type", "Seat", "State", "Active", "IdleHint", "LockedHint"];
/// How long a caller waits before it goes on with the last answer.
const WAIT: Duration = Duration::from_secs(2);
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// Not a login screen, a cron job or a user's service manager.
    is_login: bool,
    is_graphical: bool,
    has_seat: bool,
    /// In the foreground of its seat.
    is_active: bool,
    is_idle: bool,
    is_locked: bool,
}

impl Session {
    /// Reads the output of `loginctl show-session`.
    pub(crate) fn parse_all(text: &str) -> Vec<Self> {
        let parse = |block: &str| {
            let value = |name: &str| {
                block.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
            };
            (!matches!(value("State"), "" | "closing")).then(|| Self {
                is_login: value("Class").starts_with("user"),
                is_graphical: matches!(value("Type"), "x11" | "wayland" | "mir"),
                has_seat: !value("Seat").is_empty(),
                is_active: value("Active") == "yes",
                is_idle: value("IdleHint") == "yes",
                is_locked: value("LockedHint") == "yes",
            })
        };
        text.split("\n\n").filter_map(parse).collect()
    }

    /// An ssh session never counts: it is not idle to logind for half an hour after the last key, or ever if it has
    /// no terminal.
    pub(crate) fn is_in_use(&self) -> bool {
        self.is_login && (self.is_graphical || self.has_seat) && !self.is_idle && !self.is_locked
    }

    /// For a desktop or login screen in the foreground: whether it says that it is idle.
    pub(crate) fn screen_is_idle(&self) -> Option<bool> {
        (self.is_graphical && self.is_active).then_some(self.is_idle)
    }
}

/// The latest answer of `loginctl`.
#[derive(Default)]
pub(crate) struct Sessions {
    last: Option<Vec<Session>>,
    has_warned: bool,
    asking: Option<AbortOnDropHandle<io::Result<Vec<Session>>>>,
}

impl Sessions {
    /// While `loginctl` is slow or fails, its last answer holds. `None` before the first.
    pub(crate) async fn look(&mut self) -> Option<&[Session]> {
        let asking = self.asking.get_or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(ask())));
        if let Ok(answer) = tokio::time::timeout(WAIT, asking).await {
            self.asking = None;
            match answer.map_err(io::Error::other).and_then(|answer| answer) {
                Ok(sessions) => self.last = Some(sessions),
                Err(_) if !super::is_running() => self.last = Some(Vec::new()),
                Err(error) if self.last.is_none() && !std::mem::replace(&mut self.has_warned, true) => {
                    tracing::warn!(%error, "loginctl fails, so the owner counts as present; restart systemd-logind");
                }
                // A session may have ended between the two calls.
                Err(error) => tracing::debug!(%error, "cannot list login sessions"),
            }
        }
        self.last.as_deref()
    }
}

async fn ask() -> io::Result<Vec<Session>> {
    let listed = loginctl(["list-sessions", "--no-legend"]).await?;
    let ids: Vec<&str> = listed.lines().filter_map(|line| line.split_whitespace().next()).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let properties = PROPERTIES.into_iter().flat_map(|name| ["--property", name]);
    let arguments: Vec<&str> = ["show-session"].into_iter().chain(properties).chain(ids).collect();
    Ok(Session::parse_all(&loginctl(arguments).await?))
}

async fn loginctl(arguments: impl IntoIterator<Item = &str>) -> io::Result<String> {
    let mut command = tokio::process::Command::new("loginctl");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(GIVE_UP_AFTER, command.output()).await??;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_session_at_a_screen_is_in_use() {
        for (session, is_in_use) in [
            ("Class=user Type=wayland Seat=seat0 State=active IdleHint=no LockedHint=no", true),
            ("Class=user-early Type=tty Seat=seat0 State=active IdleHint=no", true),
            ("Class=user Type=x11 Seat= State=active IdleHint=no", true),
            ("Class=user Type=wayland Seat=seat0 State=active IdleHint=yes", false),
            ("Class=user Type=x11 Seat=seat0 State=active IdleHint=no LockedHint=yes", false),
            ("Class=user Type=x11 Seat=seat0 State=closing IdleHint=no", false),
            ("Class=greeter Type=x11 Seat=seat0 State=active IdleHint=no", false),
            ("Class=user Type=tty Seat= State=active IdleHint=no", false),
        ] {
            let text =
                format!("Class=manager\nState=active\nIdleHint=no\n\n{}\n", session.replace(' ', "\n"));
            assert_eq!(Session::parse_all(&text).iter().any(Session::is_in_use), is_in_use, "{session}");
        }
    }
}
