//! Stand-ins for what a test node lacks of a desktop: logind, a suspend, and a network card with Wake-on-LAN.

use crate::bench::{Desktop, Up};
use anyhow::Result;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

const LOGINCTL: &str = r#"
[ "$1" = list-sessions ] && exec echo '2 1000 owner seat0'
[ -e slow ] && sleep 4 && echo >> slow
[ -e present ] && idle=no || idle=yes
printf '%s\n' Class=user Type=wayland Seat=seat0 State=active Active=yes IdleHint=$idle"#;
const SYSTEMCTL: &str = r#"
[ "$1" = is-system-running ] && [ -e stopping ] && echo stopping
[ "$1" = suspend ] && touch suspend"#;

impl Desktop {
    fn stand_in(&self, name: &str) -> PathBuf {
        self.dir().join("stand-ins").join(name)
    }

    /// Has the daemon find stand-ins for systemd's programs and `ethtool`, and no terminal of the host.
    pub fn with_stand_ins(&self, mut up: Up) -> Result<Up> {
        let bin = self.stand_in("");
        std::fs::create_dir_all(&bin)?;
        for (name, script) in [
            ("loginctl", LOGINCTL),
            ("systemctl", SYSTEMCTL),
            ("systemd-inhibit", "cat; exit"),
            ("busctl", ": > signals; exec tail -n +1 -f signals"),
            ("ethtool", r#"[ "$*" = "-s eth0 wol g" ]"#),
        ] {
            std::fs::write(bin.join(name), format!("#!/bin/sh\ncd \"${{0%/*}}\"\n{script}\n"))?;
            std::fs::set_permissions(bin.join(name), std::fs::Permissions::from_mode(0o755))?;
        }
        self.exec(
            "mount -t devpts -o newinstance,ptmxmode=666 devpts /dev/pts && mkdir -p /run/systemd/seats",
        )?
        .ok()?;
        up.environment.push(("PATH".into(), format!("{}:{}", bin.display(), std::env::var("PATH")?)));
        Ok(up)
    }

    fn set_flag(&self, name: &str, is_set: bool) -> Result<()> {
        let file = self.stand_in(name);
        Ok(if is_set { std::fs::write(file, "") } else { std::fs::remove_file(file) }?)
    }

    /// Sets logind's idle hint.
    pub fn set_owner_present(&self, present: bool) -> Result<()> {
        self.set_flag("present", present)
    }

    /// Makes `loginctl` take longer than the daemon waits.
    pub fn set_logind_slow(&self, slow: bool) -> Result<()> {
        self.set_flag("slow", slow)
    }

    /// How often `loginctl` has been slow.
    pub fn slow_logind_answers(&self) -> Result<usize> {
        Ok(std::fs::read(self.stand_in("slow"))?.len())
    }

    /// Sets whether `systemctl is-system-running` answers `stopping`.
    pub fn set_shutting_down(&self, stopping: bool) -> Result<()> {
        self.set_flag("stopping", stopping)
    }

    /// Sends logind's signal from before (`true`) or after a suspend.
    pub fn prepare_for_sleep(&self, before: bool) -> Result<()> {
        let signal =
            serde_json::json!({"member": "PrepareForSleep", "payload": {"type": "b", "data": [before]}});
        let mut signals = std::fs::File::options().append(true).open(self.stand_in("signals"))?;
        Ok(signals.write_all(format!("{signal}\n").as_bytes())?)
    }

    /// The inhibitor locks that are held, such as `sleep delay`, in order.
    pub fn inhibitors(&self) -> Result<Vec<String>> {
        let listed = self.exec(
            r"ps -eo args= | sed -n 's/.*inhibit --what=\(\w*\) --mode=\(\S*\) .*/\1 \2/p' | sort -u",
        )?;
        Ok(listed.ok()?.lines().map(str::to_owned).collect())
    }

    /// Whether the daemon has asked for a suspend since the last call.
    #[must_use]
    pub fn take_suspend_request(&self) -> bool {
        self.set_flag("suspend", false).is_ok()
    }
}
