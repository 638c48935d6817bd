//! The groups that an image's `/etc/group` gives a user. Docker adds them exactly when no primary group is given.
//! Kubernetes adds them always, or with `supplementalGroupsPolicy: Strict` never.

use super::Docker;
use crate::engine::{ContainerSpec, Engine, EngineError};
use bollard::models::{ContainerCreateBody, HostConfig};
use futures::TryStreamExt;
use std::collections::HashMap;
use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};

/// Files are truncated to this size.
const MAX_FILE_BYTES: usize = 1 << 20;
/// At this many images the cache is emptied.
const MAX_IMAGES: usize = 32;

/// By image id.
pub(super) type Cache = Mutex<HashMap<String, Arc<Accounts>>>;

pub(super) struct Accounts {
    passwd: String,
    group: String,
}

fn records(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().map(|line| line.trim().split(':').collect::<Vec<_>>()).filter(|fields| fields.len() >= 4)
}

impl Accounts {
    /// The name and primary group of a user who is given by name or number.
    fn user(&self, user: &str) -> Option<(&str, &str)> {
        records(&self.passwd)
            .find(|fields| fields[0] == user || fields[2] == user)
            .map(|fields| (fields[0], fields[3]))
    }

    fn memberships(&self, user: &str) -> Vec<String> {
        let Some((name, _)) = self.user(user) else { return Vec::new() };
        let groups = records(&self.group).filter(|fields| fields[3].split(',').any(|member| member == name));
        groups.filter_map(|fields| Some(fields[2].parse::<u32>().ok()?.to_string())).collect()
    }
}

impl Docker {
    pub(super) async fn set_groups(
        &self,
        spec: &ContainerSpec,
        is_strict: bool,
        body: &mut ContainerCreateBody,
    ) -> Result<(), EngineError> {
        match spec.user.as_deref().and_then(|user| user.split_once(':')) {
            Some((user, _)) if !is_strict => {
                let memberships = self.accounts(spec).await?.memberships(user);
                body.host_config
                    .get_or_insert_default()
                    .group_add
                    .get_or_insert_default()
                    .extend(memberships);
            }
            None if is_strict => {
                let user = self.user_of(spec).await?;
                if !user.contains(':') {
                    let (user, accounts) =
                        (if user.is_empty() { "0" } else { &user }, self.accounts(spec).await?);
                    body.user =
                        Some(format!("{user}:{}", accounts.user(user).map_or("0", |(_, group)| group)));
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn user_of(&self, spec: &ContainerSpec) -> Result<String, EngineError> {
        match &spec.user {
            Some(user) => Ok(user.clone()),
            None => self.image_user(&spec.image).await,
        }
    }

    /// The numbers of the user and the group that a container runs as.
    pub(super) async fn ids(&self, spec: &ContainerSpec) -> Result<(u64, u64), EngineError> {
        let given = self.user_of(spec).await?;
        let (user, group) = given.split_once(':').unwrap_or((&given, ""));
        if user.is_empty() || user.parse::<u64>().is_ok() {
            return Ok((user.parse().unwrap_or(0), group.parse().unwrap_or(0)));
        }
        let accounts = self.accounts(spec).await?;
        let account = records(&accounts.passwd).find(|fields| fields[0] == user);
        let number =
            |index: usize| account.as_ref().and_then(|fields| fields[index].parse().ok()).unwrap_or(0);
        Ok((number(2), group.parse().unwrap_or_else(|_| number(3))))
    }

    async fn accounts(&self, spec: &ContainerSpec) -> Result<Arc<Accounts>, EngineError> {
        let image = self.image_details(&spec.image).await?.id;
        let cache = || self.accounts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&image) {
            return Ok(known.clone());
        }
        // Only a container's files can be read. It has the real container's name and labels, so a leftover is cleaned up as that.
        let body = ContainerCreateBody {
            image: Some(spec.image.clone()),
            cmd: Some(vec!["never-started".to_owned()]),
            labels: Some(spec.labels.clone().into_iter().collect()),
            host_config: Some(HostConfig { network_mode: Some("none".to_owned()), ..Default::default() }),
            ..Default::default()
        };
        let id = self.create_from(&spec.name, body).await?;
        let (passwd, group) = (self.read(&id, "/etc/passwd").await, self.read(&id, "/etc/group").await);
        self.remove(&id).await?;
        let accounts = Arc::new(Accounts { passwd: passwd?, group: group? });
        let mut cache = cache();
        if cache.len() >= MAX_IMAGES {
            cache.clear();
        }
        cache.insert(image, accounts.clone());
        Ok(accounts)
    }

    /// Empty for a file that is missing or a link.
    async fn read(&self, id: &str, path: &str) -> Result<String, EngineError> {
        let (mut parts, mut archive) = (self.archive(id, path), Vec::new());
        while archive.len() < MAX_FILE_BYTES {
            match parts.try_next().await {
                Ok(Some(part)) => archive.extend(part),
                Ok(None) | Err(EngineError::NotFound(_)) => break,
                Err(error) => return Err(error),
            }
        }
        let (mut archive, mut content) = (tar::Archive::new(archive.as_slice()), Vec::new());
        if let Some(Ok(mut file)) = archive.entries().ok().and_then(|mut entries| entries.next()) {
            // Data read before the limit is still used.
            _ = file.read_to_end(&mut content);
        }
        Ok(String::from_utf8_lossy(&content).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memberships_are_found_by_name_or_number_among_malformed_lines() {
        let accounts = Accounts {
            passwd: "broken\ngoose:x:1234:99::/:/bin/sh\n".into(),
            group: "pond:x:777:duck,goose\r\nlake:x:8:goosey\nodd:x:none:goose\n:\n".into(),
        };
        assert_eq!([accounts.memberships("1234"), accounts.memberships("goose")], [["777"], ["777"]]);
        assert_eq!((accounts.user("1234"), accounts.memberships("5")), (Some(("goose", "99")), vec![]));
    }
}
