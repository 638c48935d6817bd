//! The files with which a node changes its cluster key, so that a power cut at any point leaves it able to go on.
//!
//! | File | Meaning |
//! |---|---|
//! | `prepared.key` | A rekey has offered this key. The node takes it once any other node has |
//! | `committed.key` | The node takes this key at its next start |
//! | `former-keys` | The IDs of its earlier keys, the oldest first |

use super::datadir::{DataDir, peek_key, read_if_present, remove_if_present, write_atomically};
use super::pki::Authority;
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gaggle_api::tokens::SigningKey;
use gaggle_client_base::logins::Logins;
use gaggle_gossip::identity::ClusterKey;
use gaggle_model::strict;
use std::path::Path;
use std::time::SystemTime;

const PREPARED: &str = "prepared.key";
const COMMITTED: &str = "committed.key";
const FORMER: &str = "former-keys";

fn read_key(file: &Path) -> anyhow::Result<Option<ClusterKey>> {
    let Some(bytes) = read_if_present(file)? else { return Ok(None) };
    let damaged = || format!("{} is damaged: remove it, and run `gaggle up --ask`", file.display());
    Ok(Some(ClusterKey::from_bytes(bytes.try_into().ok().with_context(damaged)?)))
}

pub(crate) fn prepare(dir: &Path, key: &ClusterKey) -> anyhow::Result<()> {
    write_atomically(&dir.join(PREPARED), key.as_bytes())
}

pub(crate) fn prepared(dir: &Path) -> anyhow::Result<Option<ClusterKey>> {
    read_key(&dir.join(PREPARED))
}

/// When this key was prepared, if it was.
pub(crate) fn prepared_at(dir: &Path, key: &ClusterKey) -> Option<SystemTime> {
    prepared(dir).ok()?.filter(|prepared| prepared == key)?;
    dir.join(PREPARED).metadata().ok()?.modified().ok()
}

pub(crate) fn commit(dir: &Path, key: &ClusterKey) -> anyhow::Result<()> {
    write_atomically(&dir.join(COMMITTED), key.as_bytes())
}

pub(crate) fn committed(dir: &Path) -> anyhow::Result<Option<ClusterKey>> {
    read_key(&dir.join(COMMITTED))
}

fn former_ids(dir: &Path) -> anyhow::Result<Vec<String>> {
    let bytes = read_if_present(&dir.join(FORMER))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&bytes).split_whitespace().map(str::to_owned).collect())
}

/// Whether this node has had the key, and replaced it.
pub(crate) fn is_former(dir: &Path, key: &ClusterKey) -> anyhow::Result<bool> {
    Ok(former_ids(dir)?.contains(&key.cluster_id()))
}

/// What the node's containers and its cgroup are named after: the ID of its first key, so that they outlast a rekey.
pub(crate) fn label(dir: &Path, key: &ClusterKey) -> anyhow::Result<String> {
    Ok(former_ids(dir)?.into_iter().next().unwrap_or_else(|| key.cluster_id()))
}

/// As [`label`], for a directory that a running daemon may have locked.
pub(crate) fn peek_label(dir: &Path) -> Option<String> {
    label(dir, &peek_key(dir)?).ok()
}

/// Makes a committed key the node's own. Each step can be repeated. Returns what could not be renewed.
pub(crate) fn apply_committed(dir: &DataDir) -> anyhow::Result<Option<anyhow::Error>> {
    let path = dir.path("");
    let Some(new) = committed(&path)? else { return Ok(None) };
    let mut unrenewed = None;
    if let Some(old) = peek_key(&path).filter(|old| *old != new) {
        let mut former = former_ids(&path)?;
        former.extend(Some(old.cluster_id()).filter(|id| !former.contains(id)));
        write_atomically(&path.join(FORMER), (former.join("\n") + "\n").as_bytes())?;
        unrenewed = renew_logins(&path, &old, &new).err();
    }
    dir.replace_key(&new)?;
    [PREPARED, COMMITTED].iter().try_for_each(|name| remove_if_present(&path.join(name)))?;
    Ok(unrenewed)
}

fn renew_logins(dir: &Path, old: &ClusterKey, new: &ClusterKey) -> anyhow::Result<()> {
    let authority = STANDARD.encode(Authority::of_api(new)?.certificate_pem());
    let renew = |login: &str, text: &str| renewed(text, login, old, new, &authority);
    Logins::here().rewrite_all(dir, renew).with_context(|| {
        format!(
            "cannot renew the kubeconfigs in {}; repeat `gaggle kubeconfig --login` for each",
            Logins::here()
        )
    })
}

/// A user's kubeconfig for the new key, with the same claims. `None` unless the old key signed its token for that user, who
/// can edit the file.
fn renewed(text: &str, user: &str, old: &ClusterKey, new: &ClusterKey, authority: &str) -> Option<String> {
    let (config, ..) = strict::from_yaml(text.as_bytes()).ok()?;
    let field = |pointer: &str| config.pointer(pointer)?.as_str().filter(|value| !value.is_empty());
    let token = field("/users/0/user/token")?;
    let claims = SigningKey::of(old).verify(token).filter(|claims| claims["sub"] == user)?;
    // Replacing the two values keeps the file's comments, the first of which says which node issued it.
    let text = text.replace(field("/clusters/0/cluster/certificate-authority-data")?, authority);
    Some(text.replace(token, &SigningKey::of(new).sign(&claims)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::fs;

    fn key(byte: u8) -> ClusterKey {
        ClusterKey::from_bytes([byte; 32])
    }

    #[test]
    fn a_change_of_key_is_finished_after_a_crash_at_any_step() {
        for steps_done in 0..4 {
            let scratch = tempfile::tempdir().unwrap();
            let path = scratch.path();
            let dir = DataDir::open(path).unwrap();
            dir.belong_to(&key(1)).unwrap();
            prepare(path, &key(2)).unwrap();
            apply_committed(&dir).unwrap();
            assert_eq!(dir.cluster_key().unwrap(), Some(key(1)), "it is only prepared");

            commit(path, &key(2)).unwrap();
            let steps: [&dyn Fn(); 3] = [
                &|| fs::write(path.join(FORMER), key(1).cluster_id()).unwrap(),
                &|| fs::write(path.join("cluster.key"), key(2).as_bytes()).unwrap(),
                &|| dir.replace_key(&key(2)).unwrap(),
            ];
            steps[..steps_done].iter().for_each(|step| step());
            apply_committed(&dir).unwrap();
            assert_eq!(dir.cluster_key().unwrap(), Some(key(2)));
            assert_eq!([prepared(path).unwrap(), committed(path).unwrap()], [None, None]);

            commit(path, &key(3)).unwrap();
            apply_committed(&dir).unwrap();
            assert_eq!([1, 2, 3].map(|byte| is_former(path, &key(byte)).unwrap()), [true, true, false]);
            assert_eq!(peek_label(path), Some(key(1).cluster_id()));
        }
    }

    #[test]
    fn only_a_logins_own_valid_token_is_renewed() {
        let claims = json!({"sub": "ben", "exp": 7});
        let file = |byte, authority| {
            let token = SigningKey::of(&key(byte)).sign(&claims);
            format!(
                "# kept\nclusters: [cluster: {{certificate-authority-data: '{authority}'}}]\nusers:\n- user:\n    token: \"{token}\"\n"
            )
        };
        let renew = |text: String, user| renewed(&text, user, &key(1), &key(2), "NEW");
        assert_eq!(renew(file(1, "OLD="), "ben"), Some(file(2, "NEW")));
        assert_eq!(renew(file(1, "OLD="), "ann"), None);
        assert_eq!(renew(file(3, "OLD="), "ben"), None);
        assert_eq!(renew(file(1, ""), "ben"), None);
    }
}
