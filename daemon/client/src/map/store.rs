//! The shared volume of `gaggle map`:
//!
//! | Path | Contents |
//! |---|---|
//! | `inputs/HASH/NAME` | An input file, or the reduce step's list |
//! | `includes/HASH/` | A working directory |
//! | `tasks/KEY/output/` | What a task wrote |
//! | `tasks/KEY/done-WORKFLOW` | Its container's last act, if the command succeeded |

use super::inputs::Source;
use super::plan::{Plan, Task};
use super::workflow::result_patterns;
use crate::connection::{JSON, RequestError};
use crate::volume::{Remote, claims, printable, upload};
use crate::workflow::client::Client;
use anyhow::{Result, bail, ensure};
use axum::http::Method;
use gaggle_base::listing::Entry;
use std::collections::HashMap;

pub const INPUTS: &str = "inputs";
pub const INCLUDES: &str = "includes";
pub const TASKS: &str = "tasks";
pub const OUTPUT: &str = "output";
pub const DONE: &str = "done-";
pub const LIST: &str = "results.txt";
/// A limit, not a reservation.
const SIZE: &str = "1Ti";

pub struct Store<'a>(Remote<'a>);

/// A task whose command has succeeded.
#[derive(Default)]
pub struct Finished {
    pub workflow: String,
    /// With paths below its output directory, parents first.
    pub entries: Vec<Entry>,
}

impl<'a> Store<'a> {
    pub async fn open(client: &'a Client, volume: &str) -> Result<Self> {
        let (connection, namespace) = (&client.connection, &client.namespace);
        let root = Remote::parse(connection, namespace, volume.as_ref())?;
        match connection.get(&format!("{}/{volume}", claims::collection(namespace)), JSON).await {
            Ok(claim) => ensure!(
                claim["metadata"]["deletionTimestamp"].is_null(),
                "the volume {volume} is being deleted; delete the workflows that use it, or pass another --volume"
            ),
            Err(error) if error.is_not_found() => match claims::create(connection, namespace, volume, SIZE)
                .await
            {
                Err(error) if error.downcast_ref().map(RequestError::reason) == Some("AlreadyExists") => {}
                created => created?,
            },
            Err(error) => return Err(error.into()),
        }
        Ok(Self(root))
    }

    pub fn output(&self, key: &str) -> Remote<'a> {
        self.0.join(TASKS).join(key).join(OUTPUT)
    }

    /// The plan's finished tasks, by key.
    pub async fn finished(&self, plan: &Plan) -> Result<HashMap<String, Finished>> {
        let (keys, mut tasks) = (plan.keys(), HashMap::<String, Finished>::new());
        for entry in self.0.join(TASKS).list_if_present(u32::MAX).await? {
            let Some((key, path)) = entry.path.split_once('/').filter(|(key, _)| keys.contains(key)) else {
                continue;
            };
            let task = tasks.entry(key.into()).or_default();
            if let Some((OUTPUT, path)) = path.split_once('/') {
                task.entries.push(Entry { path: path.into(), ..entry.clone() });
            } else if let Some(workflow) = path.strip_prefix(DONE) {
                task.workflow = workflow.into();
            }
        }
        tasks.retain(|_, task| !task.workflow.is_empty() && !task.entries.is_empty());
        Ok(tasks)
    }

    pub async fn discard(&self, key: &str) -> Result<()> {
        remove(&self.0.join(TASKS).join(key)).await
    }

    /// Uploads what the tasks need and the volume lacks.
    pub async fn upload(&self, plan: &Plan, tasks: &[&Task], reduce_key: Option<&str>) -> Result<()> {
        let mut copies = Vec::new();
        for task in tasks {
            if let Source::File(path) = &task.input.source {
                copies.push((path.as_path(), self.0.join(INPUTS).join(&task.content).join(&task.name)));
            }
        }
        if let Some(includes) = &plan.includes {
            let directory = self.0.join(INCLUDES).join(&includes.hash);
            copies.extend(includes.paths.iter().map(|(name, path)| (path.as_path(), directory.join(name))));
        }
        let progress = upload(&copies).await?;
        if !copies.is_empty() {
            eprintln!("upload: {}", progress.summary());
        }
        for (path, remote) in &copies {
            if let Some(file) = plan.changed_below(path) {
                remove(remote).await?;
                bail!("{} changed while it was read; repeat the command", printable(file));
            }
        }
        if let Some(key) = reduce_key {
            let (list, patterns) = (self.0.join(INPUTS).join(key).join(LIST), result_patterns(plan));
            list.upload(list.query(), patterns.len() as u64, patterns.into()).await?;
        }
        Ok(())
    }
}

async fn remove(path: &Remote<'_>) -> Result<()> {
    path.change(Method::DELETE, path.query().with("recursive", "true")).await
}
