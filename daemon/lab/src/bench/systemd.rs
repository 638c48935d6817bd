//! Test nodes that run systemd, with a private view of the system's directories.

use super::service::Service;
use super::{Desktop, process};
use anyhow::{Context, Result};
use std::time::Duration;

const BOOT: &str = include_str!("systemd.sh");
const BOOTS_WITHIN: Duration = Duration::from_secs(60);

impl Desktop {
    /// Switches the node on with systemd as process 1 and Docker as a service that is not yet started. Installed
    /// packages and units survive a crash.
    pub fn on_with_systemd(&self) -> Result<()> {
        self.on_without_engine()?;
        let (service, dir) = (Service::new(self, "systemd"), self.dir().display().to_string());
        service.forget();
        service
            .start(&["unshare", "--pid", "--fork", "--mount-proc", "bash", "-c", BOOT, "boot", &dir], &[])?;
        let booted = super::poll(BOOTS_WITHIN, "systemd to boot", || {
            let init =
                *process::children(service.pid().context("it has ended")?).first().context("no process 1")?;
            // From now on, commands enter systemd's namespaces.
            std::fs::write(self.dir().join("init.pid"), init.to_string())?;
            self.exec("test -S /run/systemd/private && systemctl is-active multi-user.target")?.ok().map(Some)
        });
        booted.map(drop).with_context(|| service.log())
    }
}
