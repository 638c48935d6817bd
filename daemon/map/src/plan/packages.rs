//! The lock of an environment, and where the volume keeps it.

use super::digest::digest;
use super::layout::ENVIRONMENTS;
use crate::spec::Packages;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const VERSION: u32 = 1;
const HEADING: &str =
    "# The versions that `gaggle map --lock` installs. `--update-lock` chooses them again.\n";

/// The exact packages that a list was resolved to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lock {
    version: u32,
    /// The [`list_digest`].
    pub list: String,
    pub architecture: String,
    /// Each is `URL#SHA256`. Empty if Python is the base image's.
    pub conda: Vec<String>,
    /// A requirements file with hashes.
    pub pip: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    #[error("it is no lock of gaggle map: {}", .0.message())]
    Malformed(toml::de::Error),
    #[error("it is a lock of version {0}, which needs a newer gaggle")]
    Newer(u32),
    #[error("uv gives no hash of {0}, so another build could pass for it; name its file, as NAME @ URL")]
    NoHash(String),
}

/// A `pylock.toml`, as PEP 751 defines it.
#[derive(Deserialize)]
struct PyLock {
    #[serde(default)]
    packages: Vec<PyPackage>,
}

#[derive(Deserialize)]
struct PyPackage {
    name: String,
    sdist: Option<PyFile>,
    #[serde(default)]
    wheels: Vec<PyFile>,
}

#[derive(Deserialize)]
struct PyFile {
    /// By algorithm.
    #[serde(default)]
    hashes: BTreeMap<String, String>,
}

/// The package's name, if a line of [`Lock::pip`] has a version that no hash follows.
fn unhashed(line: &str) -> Option<&str> {
    line.split_once("==").map(|(name, _)| name).filter(|name| !name.contains(' ') && !line.contains('\\'))
}

/// Changes with what the list asks for, but not with its comments or its encoding.
pub(crate) fn list_digest(packages: &Packages) -> String {
    let Packages { conda, pip, channels, options, constraints, python, variables, .. } = packages;
    let lists = [conda, pip].map(|list| digest(list.iter().map(|requirement| &requirement.text)));
    let texts = [channels, options, constraints, variables].map(digest);
    digest(lists.into_iter().chain(texts).chain([digest(python)]))
}

impl Lock {
    /// `conda` and `pip` are as the installers print them.
    pub(crate) fn new(packages: &Packages, architecture: &str, conda: &str, pip: &str) -> Self {
        Self {
            version: VERSION,
            list: list_digest(packages),
            architecture: architecture.into(),
            conda: conda.lines().filter(|line| line.contains("://")).map(Into::into).collect(),
            pip: pip.into(),
        }
    }

    /// Otherwise a package that is rebuilt under its version would leave the lock, and so the keys, as they are.
    pub(crate) fn has_hashes(&self) -> bool {
        self.pip.lines().all(|line| unhashed(line).is_none())
    }

    /// Takes the missing hashes from a `pylock.toml`, and writes them as uv does.
    pub(crate) fn with_hashes(self, pylock: &str) -> Result<Self, LockError> {
        let PyLock { packages } = toml::from_str(pylock).map_err(LockError::Malformed)?;
        let complete = |line: &str| {
            let Some(name) = unhashed(line) else { return Ok(line.to_owned()) };
            let files =
                packages.iter().filter(|it| it.name == name).flat_map(|it| it.wheels.iter().chain(&it.sdist));
            let hashes = files.flat_map(|file| &file.hashes);
            let hashes: BTreeSet<_> =
                hashes.map(|(kind, hash)| format!(" \\\n    --hash={kind}:{hash}")).collect();
            if hashes.is_empty() {
                return Err(LockError::NoHash(name.into()));
            }
            Ok(format!("{}{}\n", line.trim_end(), String::from_iter(hashes)))
        };
        let pip = self.pip.split_inclusive('\n').map(complete).collect::<Result<_, _>>()?;
        Ok(Self { pip, ..self })
    }

    pub(crate) fn parse(text: &str) -> Result<Self, LockError> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        match toml::from_str(text).map_err(LockError::Malformed)? {
            Versioned { version: ..=VERSION } => {
                toml::from_str(&text.replace("\r\n", "\n")).map_err(LockError::Malformed)
            }
            Versioned { version } => Err(LockError::Newer(version)),
        }
    }

    pub(crate) fn to_text(&self) -> String {
        HEADING.to_owned() + &toml::to_string_pretty(self).expect("TOML can hold text and lists of text")
    }

    /// Stands for the installed software in keys. It is the same whichever mirror has the packages.
    pub(crate) fn digest(&self, packages: &Packages) -> String {
        let mut conda: Vec<_> = self.conda.iter().filter_map(|url| url.rsplit('/').next()).collect();
        conda.sort_unstable();
        digest([&self.architecture, &digest(conda), &self.pip, &digest(&packages.variables)])
    }

    pub(crate) fn count(&self) -> usize {
        self.conda.len() + self.pip.lines().filter(|line| line.starts_with(char::is_alphanumeric)).count()
    }
}

/// Where a user's lock is for a list and a base image's name.
pub(crate) fn lock_path(user: &str, base: &str, packages: &Packages) -> String {
    format!("{ENVIRONMENTS}/{}.lock", digest([user, base, &list_digest(packages)]))
}

/// Where the name of the image is that a user has installed a lock in. `id` is what stands for it in keys.
pub(crate) fn image_path(user: &str, id: &str) -> String {
    format!("{ENVIRONMENTS}/{}.image", digest([user, id]))
}

/// The directory that the client shares with one installing pod.
pub(crate) fn job_path(job: &str) -> String {
    format!("{ENVIRONMENTS}/{job}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIP: &str = "numpy==2.0 \\\n    --hash=sha256:aa\n";

    fn lock(conda: &str, pip: &str) -> Lock {
        Lock::new(&Packages::default(), "amd64", conda, pip)
    }

    #[test]
    fn a_lock_survives_being_saved_on_windows() {
        let lock = lock("List of packages\n\nhttps://a.invalid/c/noarch/x-1-0.conda#11\n", PIP);
        assert_eq!(lock.count(), 2);
        assert_eq!(Lock::parse(&lock.to_text().replace('\n', "\r\n")).unwrap(), lock);
        assert!(matches!(Lock::parse("version = 2"), Err(LockError::Newer(2))));
        assert!(matches!(Lock::parse("version = 1\n[[package]]"), Err(LockError::Malformed(_))));
    }

    #[test]
    fn a_lock_gets_the_hashes_that_its_index_lacks() {
        let git = "tool @ git+https://a.invalid/tool@0a\n";
        let pylock = "[[packages]]\nname = 'own'\nsdist = {hashes = {sha256 = 'cc'}}\nwheels = [{hashes = {sha256 = 'bb'}}]";
        let bare = Lock::parse(&lock("", &format!("{PIP}own==1.0\n{git}")).to_text()).unwrap();
        let hashed = bare.clone().with_hashes(pylock).unwrap();
        assert_eq!(
            hashed.pip,
            format!("{PIP}own==1.0 \\\n    --hash=sha256:bb \\\n    --hash=sha256:cc\n{git}")
        );
        assert!(!bare.has_hashes() && hashed.has_hashes());
        assert_eq!(hashed.clone().with_hashes("").unwrap(), hashed);
        assert!(matches!(bare.with_hashes(""), Err(LockError::NoHash(name)) if name == "own"));
    }

    #[test]
    fn fuzz_locks() {
        let seed = lock("https://a.invalid/c/noarch/x-1-0.conda#11\n", PIP).to_text();
        gaggle_fuzz::run([seed], |bytes| {
            if let Ok(lock) = Lock::parse(&String::from_utf8_lossy(bytes)) {
                assert_eq!(Lock::parse(&lock.to_text()).unwrap(), lock);
            }
        });
    }

    #[test]
    fn keys_depend_on_the_packages_and_not_on_their_mirror() {
        let key = |conda, pip| lock(conda, pip).digest(&Packages::default());
        let first = key("https://a.invalid/c/x-1-0.conda#11", PIP);
        assert_eq!(first, key("https://b.invalid/mirror/x-1-0.conda#11", PIP));
        assert_ne!(first, key("https://a.invalid/c/x-1-0.conda#22", PIP));
        assert_ne!(first, key("https://a.invalid/c/x-1-0.conda#11", ""));
    }
}
