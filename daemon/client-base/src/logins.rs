//! The kubeconfigs that `gaggle kubeconfig --login` installs for the logins of this computer.
//!
//! They are neither in the homes, which root may be unable to write, nor in the data directory, which is closed to others.
//! Each belongs to its login. Its first line is a comment that names the data directory of the node that issued it.

use crate::platform::{self, Owner};
use gaggle_base::files::{self, Flush};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

const SUFFIX: &str = ".kubeconfig";

/// A directory of logins' kubeconfigs.
#[derive(Clone, Copy, Debug)]
pub struct Logins<'a>(&'a Path);

impl Logins<'_> {
    /// Those of this computer.
    pub fn here() -> Self {
        Self(Path::new("/var/lib/gaggle-logins"))
    }

    fn file(self, login: &str) -> PathBuf {
        self.0.join(format!("{login}{SUFFIX}"))
    }

    /// The login whose kubeconfig this file is.
    pub(crate) fn login_of(self, file: &Path) -> Option<&str> {
        file.strip_prefix(self.0).ok()?.to_str()?.strip_suffix(SUFFIX)
    }

    /// Replaces a login's kubeconfig. `data_dir` is `None` if it comes from another kubeconfig.
    pub fn install(
        self,
        login: &str,
        owner: Owner,
        data_dir: Option<&Path>,
        kubeconfig: &str,
    ) -> io::Result<PathBuf> {
        platform::create_public_dir(self.0)?;
        let file = self.file(login);
        let text = data_dir.map(first_line).unwrap_or_default() + kubeconfig;
        files::replace(&file, text.as_bytes(), Flush::All)?;
        owner.take(&file)?;
        Ok(file)
    }

    /// The kubeconfig of the login that runs this program. With a `data_dir`, only if that node issued it.
    pub(crate) fn own(self, data_dir: Option<&Path>) -> Option<PathBuf> {
        self.find(&platform::login_name().filter(|_| !gaggle_base::platform::is_root())?, data_dir)
    }

    fn find(self, login: &str, data_dir: Option<&Path>) -> Option<PathBuf> {
        let file = self.file(login);
        let is_found = data_dir.map_or_else(|| file.is_file(), |data_dir| is_from(&file, data_dir));
        is_found.then_some(file)
    }

    /// Removes a login's kubeconfig if the node of `data_dir` issued it, and says whether it did.
    pub fn remove(self, login: &str, data_dir: &Path) -> io::Result<bool> {
        let Some(file) = self.find(login, Some(data_dir)) else { return Ok(false) };
        fs::remove_file(file).map(|()| true)
    }

    fn issued_by(self, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        Ok(files.into_iter().filter(|file| is_from(file, data_dir)).collect())
    }

    /// Passes each login and kubeconfig of the node of `data_dir` to `rewrite`, and installs what that returns.
    pub fn rewrite_all(
        self,
        data_dir: &Path,
        rewrite: impl Fn(&str, &str) -> Option<String>,
    ) -> io::Result<()> {
        for file in self.issued_by(data_dir)? {
            if let Some(login) = self.login_of(&file)
                && let Some(owner) = Owner::named(login)?
                && let Some(text) = rewrite(login, &String::from_utf8_lossy(&fs::read(&file)?))
            {
                self.install(login, owner, None, &text)?;
            }
        }
        Ok(())
    }

    /// Removes all kubeconfigs that the node of `data_dir` issued.
    pub fn remove_all(self, data_dir: &Path) -> io::Result<()> {
        self.issued_by(data_dir)?.into_iter().try_for_each(fs::remove_file)?;
        // It stays if it holds other kubeconfigs.
        _ = fs::remove_dir(self.0);
        Ok(())
    }
}

impl fmt::Display for Logins<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

fn first_line(data_dir: &Path) -> String {
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
    format!("# data directory: {:?}\n", data_dir.components().collect::<PathBuf>())
}

fn is_from(file: &Path, data_dir: &Path) -> bool {
    fs::read(file).is_ok_and(|text| text.starts_with(first_line(data_dir).as_bytes()))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use nix::unistd::{User, geteuid};
    use std::os::unix::fs::PermissionsExt;

    fn install(logins: Logins, login: &str, data_dir: Option<&str>) -> PathBuf {
        let owner = Owner::named(&User::from_uid(geteuid()).unwrap().unwrap().name).unwrap().unwrap();
        logins.install(login, owner, data_dir.map(Path::new), "kind: Config\n").unwrap()
    }

    #[test]
    fn a_kubeconfig_is_private_and_serves_only_its_own_node() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("logins");
        let logins = Logins(&dir);
        let file = install(logins, "ben", Some("/data/node/"));
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!([mode(&dir), mode(&file)], [0o755, 0o600]);
        assert_eq!(logins.login_of(&file), Some("ben"));
        assert_eq!(logins.login_of(Path::new("/home/ben.kubeconfig")), None);
        assert_eq!(logins.find("ben", None).as_ref(), Some(&file));
        assert_eq!(logins.find("ben", Some("/data/node".as_ref())), Some(file));
        assert_eq!(logins.find("ben", Some("/data/no".as_ref())), None);
        assert_eq!(logins.find("ann", None), None);
    }

    #[test]
    fn a_node_removes_only_the_kubeconfigs_that_it_issued() {
        let scratch = tempfile::tempdir().unwrap();
        let logins = Logins(scratch.path());
        let issuers = [("ann", Some("/a")), ("ben", Some("/a")), ("cem", Some("/b")), ("dan", None)];
        let files = issuers.map(|(login, data_dir)| install(logins, login, data_dir));
        assert!(logins.remove("ann", "/a".as_ref()).unwrap());
        assert!(!logins.remove("cem", "/a".as_ref()).unwrap());
        assert_eq!(files.each_ref().map(|file| file.exists()), [false, true, true, true]);
        logins.remove_all("/a".as_ref()).unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, false, true, true]);
    }
}
