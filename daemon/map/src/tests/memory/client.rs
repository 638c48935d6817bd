//! The store, the runner and the namespace of one command.

use super::pods::{Cluster, Command, Node, Pod, Submitted};
use crate::manifest::{builds, script};
use crate::plan::decide::Division;
use crate::plan::layout::batch_key;
use crate::plan::{
    History, Identity, Image, Kind, Lifecycle, Plan, Pods, Provider, State, Submission, Task, Work, digest,
};
use crate::runner::interface::{Namespace, Runner};
use crate::runner::tracker::{Followed, INDEX};
use crate::spec::Spec;
use crate::store::{Deferred, Gate, Location, Store, Trees};
use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures::{StreamExt, stream};
use gaggle_base::listing::{self, Entry};
use gaggle_client_base::volume::content::set_sha256;
use gaggle_client_base::volume::serve::NamedFile;
use gaggle_client_base::volume::{Local, Progress};
use gaggle_workflow::record::Phase;
use k8s_openapi::ByteString;
use rand::Rng;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

pub(crate) struct Client<'a> {
    pub cluster: &'a RefCell<Cluster>,
    pub spec: &'a Spec,
    pub image: &'a str,
    /// The most pods in a submission.
    pub capacity: usize,
    /// The requests until `alarm` is notified.
    pub countdown: Cell<Option<u32>>,
    pub alarm: Notify,
}

fn name(at: &Location) -> String {
    format!("{}/{}", at.volume, at.path.display()).trim_end_matches('/').into()
}

impl Client<'_> {
    /// Time passes, and the command may be interrupted.
    async fn pause(&self) {
        if self.countdown.replace(self.countdown.get().and_then(|left| left.checked_sub(1))) == Some(0) {
            self.alarm.notify_one();
        }
        tokio::task::yield_now().await;
        let cluster = &mut *self.cluster.borrow_mut();
        if cluster.random.random_ratio(1, 3) {
            cluster.step();
        }
    }

    /// The command may be interrupted before the request, or between it and its answer.
    async fn request<T>(&self, act: impl FnOnce(RefMut<'_, Cluster>) -> T) -> T {
        self.pause().await;
        let answer = act(self.cluster.borrow_mut());
        self.pause().await;
        answer
    }

    async fn put(&self, path: String, node: Node) -> Result<()> {
        self.request(|mut cluster| cluster.files.insert(path, node)).await;
        Ok(())
    }

    fn command(&self, plan: &Plan, task: &Task) -> Command {
        let input = script::input(plan, task).unwrap();
        let variable = String::from_utf8_lossy(&self.spec.program.variables["V"]);
        let stored = |path: &str| {
            path.replace("/gaggle/volumes/", "")
                .replace("/gaggle/in-place/", "in-place/")
                .replace("/gaggle/", "v/")
        };
        let companions =
            task.item.further.iter().flat_map(|_| [1, 2].map(|name| format!("{input}.i/{name}")));
        let references = script::reference_links(plan).map(|(_, target)| String::from_utf8(target).unwrap());
        Command {
            others: companions.chain(references).map(|path| stored(&path)).collect(),
            reads: script::reads(plan, task).iter().map(|path| stored(path)).collect(),
            key: task.key.clone(),
            name: task.name.display().to_string(),
            input: stored(&input),
            script: format!("v/includes/{}/script", plan.files.includes.as_ref().unwrap().0),
            settings: format!("{} {variable} {}", self.image, task.item.value("p")),
            suffixes: if plan.command.words[0] == "two" { &[".a", ".b"] } else { &[""] },
            is_reduce: false,
        }
    }
}

fn entry(path: &str, node: Option<&Node>) -> Entry {
    let (kind, size) = match node {
        Some(Node::File(content)) => (listing::Kind::File, content.len() as u64),
        Some(Node::Link(_)) => (listing::Kind::Symlink, 0),
        None => (listing::Kind::Directory, 0),
    };
    Entry { path: path.into(), kind, size, mode: 0o644, mtime_ns: 1, target: None, parts: Vec::new() }
}

fn complete(cluster: &Cluster, at: &Location, entries: &mut [Entry]) {
    for entry in entries {
        match cluster.files.get(&name(&at.join(&entry.path))) {
            Some(Node::Link(target)) => entry.target = Some(target.clone()),
            Some(Node::File(content)) if cluster.kind == Kind::Job => {
                set_sha256(entry, &format!("{:x}", Sha256::digest(content)));
            }
            Some(Node::File(content)) => {
                entry.parts =
                    vec![(content.len() as u64, Some(blake3::hash(content.as_bytes()).to_string()))];
            }
            None => {}
        }
    }
}

#[async_trait(?Send)]
impl Store for Client<'_> {
    async fn is_writable(&self) -> Result<bool> {
        self.request(|_| Ok(true)).await
    }

    async fn list(&self, at: &Location, depth: u32) -> Result<Vec<Entry>> {
        let top = name(at);
        let list = |cluster: RefMut<'_, Cluster>| {
            let mut found = BTreeMap::new();
            for (path, node) in cluster.files.get_key_value(&top).into_iter().chain(cluster.below(&top)) {
                let path = path[top.len()..].trim_start_matches('/');
                found.entry("").or_insert(None);
                found.extend(path.match_indices('/').map(|(end, _)| (&path[..end], None)));
                found.insert(path, Some(node));
            }
            found.retain(|path, _| path.split_terminator('/').count() <= depth as usize);
            let mut entries: Vec<_> = found.into_iter().map(|(path, node)| entry(path, node)).collect();
            if cluster.kind == Kind::Workflow {
                complete(&cluster, at, &mut entries);
            }
            Ok(entries)
        };
        self.request(list).await
    }

    async fn complete(&self, at: &Location, entries: &mut [Entry]) -> Result<()> {
        if self.cluster.borrow().kind == Kind::Job {
            self.request(|cluster| complete(&cluster, at, entries)).await;
        }
        Ok(())
    }

    async fn versions(&self, at: &Location, entries: &[Entry]) -> Result<Vec<String>> {
        let version = |cluster: &Cluster, entry: &Entry| digest(cluster.read(&name(&at.join(&entry.path))));
        self.request(|cluster| Ok(entries.iter().map(|entry| version(&cluster, entry)).collect())).await
    }

    async fn read(&self, at: &Location, part: Option<Range<u64>>) -> Result<Vec<u8>> {
        let content = self.request(|cluster| cluster.read(&name(at)).map(str::to_owned)).await;
        let content = content.with_context(|| format!("{at} does not exist"))?.into_bytes();
        Ok(part.map_or(&content[..], |part| &content[part.start as usize..part.end as usize]).into())
    }

    async fn download(&self, at: &Location, _: &Entry, to: &mut dyn Write) -> Result<()> {
        Ok(to.write_all(&self.read(at, None).await?)?)
    }

    async fn write(&self, at: &Location, content: Vec<u8>) -> Result<()> {
        let is_program = builds::available().any(|build| build.program == content);
        self.put(
            name(at),
            Node::File(if is_program { "program".into() } else { String::from_utf8(content)? }),
        )
        .await
    }

    async fn link(&self, at: &Location, target: &[u8]) -> Result<()> {
        self.put(name(at), Node::Link(String::from_utf8(target.into())?)).await
    }

    async fn remove(&self, at: &Location) -> Result<()> {
        self.request(|mut cluster| cluster.remove(&name(at))).await;
        Ok(())
    }

    async fn upload<'s>(
        &'s self,
        trees: Trees,
        _: Rc<Progress>,
        _: Rc<dyn Gate + 's>,
    ) -> Result<Deferred<'s>> {
        let files = |trees: Vec<(Location, Vec<Local>)>| -> Vec<(Location, PathBuf, usize)> {
            let files = trees
                .iter()
                .zip(0..)
                .flat_map(|((top, files), index)| files.iter().map(move |file| (top, file, index)));
            let files = files.filter(|(_, file, _)| file.metadata.is_file());
            files.map(|(top, file, index)| (top.join(&file.relative), file.source.clone(), index)).collect()
        };
        let (later, first): (Vec<_>, Vec<_>) = files(trees.inputs).into_iter().partition(|(at, ..)| {
            let cluster = self.cluster.borrow();
            cluster.kind == Kind::Workflow && cluster.read(&name(at)).is_none()
        });
        for (at, source, _) in files(trees.others).into_iter().chain(first) {
            self.write(&at, std::fs::read(source)?).await?;
        }
        let owners = later.iter().map(|(.., index)| *index).collect();
        let send = move |(index, (at, source, _))| async move {
            self.write(&at, std::fs::read(source)?).await.map(|()| index)
        };
        Ok((owners, stream::iter(later).enumerate().then(send).boxed_local()))
    }
}

fn states(submitted: &Submitted) -> HashMap<String, State> {
    let states = submitted.pods.iter().filter_map(|pod| {
        let message = if pod.was_stopped { "Stopped with strategy" } else { "" }.into();
        Some((pod.key.clone(), State { phase: pod.phase?, message, ..State::default() }))
    });
    states.collect()
}

fn find<'a>(cluster: &'a mut Cluster, name: &str) -> Option<&'a mut Submitted> {
    cluster.submitted.iter_mut().find(|it| it.submission.name() == name)
}

#[async_trait(?Send)]
impl Runner for Client<'_> {
    async fn open(&self) -> Result<(Image, String)> {
        let cluster = self.request(|cluster| cluster.name.clone()).await;
        let id = format!("{cluster} {}", self.image);
        Ok((Image { id, identity: Identity::of_digest(self.image), ..Image::default() }, cluster))
    }

    async fn check(&self, _: &Plan, _: Option<&str>) -> Result<()> {
        self.request(|_| Ok(())).await
    }

    async fn list(&self) -> Result<Vec<Submission>> {
        let listed = |Submitted { submission, .. }: &Submitted| match submission.recipe {
            Some(_) => Submission { keys: Vec::new(), reduce: None, members: None, ..submission.clone() },
            None => submission.clone(),
        };
        self.request(|cluster| Ok(cluster.submitted.iter().rev().map(listed).collect())).await
    }

    async fn states(&self, name: &str) -> Result<Option<HashMap<String, State>>> {
        let known = |mut cluster: RefMut<'_, Cluster>| match cluster.kind {
            Kind::Workflow => find(&mut cluster, name).map(|it| states(it)),
            Kind::Job => Some(HashMap::new()),
        };
        Ok(self.request(known).await)
    }

    async fn divide<'a>(&self, _: &Plan, tasks: &[&'a Task]) -> Result<Division<'a>> {
        let size = self.spec.policy.batch.map_or(1, |size| size.of_each(tasks.len(), 2));
        let groups = tasks.chunks(size).take(self.capacity).map(<[_]>::to_vec).collect();
        let kind = self.request(|cluster| cluster.kind).await;
        let pods = match (self.spec.policy.batch, kind) {
            (None, _) => Pods::Tasks,
            (Some(_), Kind::Workflow) => Pods::Queue,
            (Some(_), Kind::Job) => Pods::Batches,
        };
        let provider = if pods == Pods::Queue { Provider::Node } else { Provider::Client };
        Ok(Division { kind, pods, provider, groups })
    }

    async fn submit(&self, plan: &Plan, work: &Work<'_>) -> Result<Submission> {
        let is_batched = work.pods.have_journals();
        let pod = |key, commands| Pod { key, commands, phase: Some(Phase::Pending), was_stopped: false };
        let pods = work.groups.iter().enumerate().map(|(index, tasks)| {
            let key = if is_batched { batch_key(index) } else { tasks[0].key.clone() };
            pod(key, tasks.iter().map(|task| self.command(plan, task)).collect())
        });
        let reduce = work.reduce.iter().map(|reduce| {
            let command = Command {
                others: Vec::new(),
                reads: Vec::new(),
                key: reduce.key.clone(),
                name: "reduced".into(),
                input: format!("v/inputs/{}/results.txt", reduce.list),
                script: String::new(),
                settings: plan.command.reduce.clone().unwrap().replace(['{', '}'], ""),
                suffixes: &[""],
                is_reduce: true,
            };
            pod(reduce.key.clone(), vec![command])
        });
        let pods: Vec<_> = pods.chain(reduce).collect();
        let is_job = self.cluster.borrow().kind == Kind::Job;
        assert!(!is_job || work.groups.is_empty() || work.reduce.is_none(), "a Job has one kind of pod");
        let mut submission = Submission {
            pods: work.pods,
            recipe: (is_job || is_batched).then(|| plan.recipe.clone()),
            keys: pods.iter().take(work.groups.len()).map(|pod| pod.key.clone()).collect(),
            reduce: work.reduce.as_ref().map(|reduce| reduce.key.clone()),
            has_secret: !self.spec.program.secrets.is_empty(),
            reads_in_place: plan.reads_in_place()
                && !(work.groups.is_empty() && plan.files.references.is_empty()),
            awaits_inputs: work.awaits_inputs,
            ..Submission::default()
        };
        submission.object.name.clone_from(&work.name);
        let directory = format!("v/batches/{}/{}", plan.recipe, work.name);
        let create = |mut cluster: RefMut<'_, Cluster>| {
            assert!(cluster.is_locked, "submitted without the lock");
            let running = cluster.submitted.iter().filter(|it| it.submission.stage != Lifecycle::Finished);
            let mut open = running.flat_map(|it| &it.pods).flat_map(|pod| &pod.commands);
            let mut keys = work.members().concat();
            keys.extend(submission.reduce.clone());
            assert!(open.all(|other| !keys.contains(&other.key)), "two submissions work on one key");
            cluster.submitted.push(Submitted {
                submission: submission.clone(),
                pods,
                directory,
                is_stopped: false,
                idle: 0,
            });
        };
        self.request(create).await;
        Ok(submission)
    }

    async fn follow(&self, followed: Followed<'_>) -> Result<History> {
        let Followed { plan, submission, tracker } = followed;
        tracker.borrow_mut().indexed = submission.pod_keys().cloned().collect();
        let mut seen = HashMap::new();
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            self.pause().await;
            let cluster = &mut *self.cluster.borrow_mut();
            cluster.step();
            let found = find(cluster, submission.name()).unwrap();
            for (index, pod) in found
                .pods
                .iter()
                .enumerate()
                .filter(|(at, pod)| seen.insert(*at, pod.phase) != Some(pod.phase))
            {
                let metadata = json!({"uid": pod.key, "annotations": {INDEX: index.to_string()}});
                let pod =
                    serde_json::from_value(json!({"metadata": metadata, "status": {"phase": pod.phase}}))?;
                tracker.borrow_mut().observe(&pod, std::time::Instant::now());
            }
            if found.submission.stage == Lifecycle::Finished {
                let stop = found.is_stopped.then(|| "it was stopped".into());
                return Ok(History { states: states(found), stop, ..tracker.borrow().history(plan) });
            }
        }
    }

    async fn stop(&self, name: &str) -> Result<()> {
        let stop = |mut cluster: RefMut<'_, Cluster>| {
            if let Some(found) =
                find(&mut cluster, name).filter(|it| it.submission.stage == Lifecycle::Running)
            {
                found.is_stopped = true;
                found.submission.stage = Lifecycle::Stopping;
            }
        };
        self.request(stop).await;
        Ok(())
    }
}

#[async_trait(?Send)]
impl Namespace for Client<'_> {
    async fn lock(&self) -> Result<()> {
        while self.request(|mut cluster| std::mem::replace(&mut cluster.is_locked, true)).await {}
        Ok(())
    }

    async fn unlock(&self) {
        self.request(|mut cluster| cluster.is_locked = false).await;
    }

    async fn log(&self, pod: &str, _: usize) -> Result<Vec<u8>> {
        self.request(|_| Ok(format!("the log of {pod}").into())).await
    }

    async fn create_secret(&self, owner: &Submission, _: &BTreeMap<String, ByteString>) -> Result<()> {
        ensure!(self.request(|mut cluster| cluster.secrets.insert(owner.name().into())).await, "it exists");
        Ok(())
    }

    async fn delete_secret(&self, name: &str) -> Result<()> {
        self.request(|mut cluster| cluster.secrets.remove(name)).await;
        Ok(())
    }

    async fn serve(&self, owner: &Submission, files: Vec<NamedFile>) -> Result<Infallible> {
        let files = Rc::new(files);
        self.request(|mut cluster| cluster.served.insert(owner.name().into(), Rc::downgrade(&files))).await;
        std::future::pending().await
    }

    async fn have_changed(&self, sets: Vec<Vec<NamedFile>>) -> Result<Vec<bool>> {
        Ok(sets.iter().map(|files| files.iter().any(|file| file.has_changed(&self.spec.host.name))).collect())
    }

    async fn has_source(&self, name: &str) -> Result<bool> {
        self.request(|cluster| Ok(cluster.served.get(name).is_some_and(|files| files.strong_count() > 0)))
            .await
    }

    async fn delete_served(&self, name: &str) -> Result<()> {
        self.request(|mut cluster| cluster.served.remove(name)).await;
        Ok(())
    }
}
