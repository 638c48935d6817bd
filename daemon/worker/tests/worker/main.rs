//! The real program in a container, with a stand-in for the leader.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

#[allow(unreachable_pub)]
#[path = "../../program/digits.rs"]
mod digits;
mod leases;
mod leftovers;
mod record;
#[expect(dead_code, reason = "gaggle map's tests use the rest")]
#[path = "../rig/mod.rs"]
mod rig;
mod tasks;

use gaggle_worker::journal::{self, End, Record};
use gaggle_worker::list::Task;
use gaggle_worker::protocol::{Ask, Reply};
use gaggle_worker::settings::{Role, Settings};
use gaggle_worker::wire::Wire;
use gaggle_worker::{facts, paths};
use rig::{Exit, Image, Mount, Node, Pod, Queue, write};
use std::fs;

/// A submission on one node. Its volume is the directory `volume`.
struct Run {
    node: Node,
    settings: Settings,
    mounts: Vec<Mount>,
}

impl Run {
    fn new() -> Self {
        Self::of(Image { shell: "dash", is_writable: true })
    }

    fn of(image: Image) -> Self {
        Self { node: Node::new(image), settings: Settings::default(), mounts: Vec::new() }
    }

    /// Runs shell lines, whose standard output is their result.
    fn lines(&self, lines: &[&str]) -> Vec<Exit> {
        self.tasks(&shell_tasks(lines), Queue::answer)
    }

    fn tasks(
        &self,
        tasks: &[Task],
        answer: impl FnMut(&mut Queue, &Ask) -> Option<Reply> + Send,
    ) -> Vec<Exit> {
        let part = Vec::from_iter(tasks.iter().flat_map(Task::encode));
        write(&self.node.at("volume/batch").join(paths::part(0)), &part);
        let mount = |source, target: &str| Mount { source, target: target.into(), is_writable: true };
        let own = [paths::TASK, paths::INPUTS, paths::WORK].map(|path| mount(path[1..].into(), path));
        let shared = [("volume/batch", paths::SUBMISSION), ("volume/tasks", paths::RESULTS)];
        let shared = shared.map(|(source, path)| mount(self.node.at(source), path));
        let includes = Mount { is_writable: false, ..mount(self.node.at("volume/include"), paths::INCLUDE) };
        let variables = [("GAGGLE_NODE", "pc1"), ("GAGGLE_RUN", "name")];
        let pod = Pod {
            words: vec![
                format!("{}/{}", paths::NODE, paths::PROGRAM),
                Role::Queue.word().into(),
                String::from_utf8(self.settings.encode()).unwrap(),
            ],
            variables: variables.map(|(name, value)| (name.into(), value.into())).into(),
            directory: self.settings.has_includes.then(|| paths::WORK.into()),
            mounts: [&own[..], &shared, &[includes], &self.mounts].concat(),
        };
        self.node.run_workers(&pod, &mut Queue::new(&part), answer)
    }

    fn file(&self, suffix: &str) -> Vec<u8> {
        fs::read(self.node.at("volume/batch").join(paths::files_of("pc1", 0) + suffix)).unwrap_or_default()
    }

    fn records(&self) -> Vec<Record> {
        journal::entries(&self.file(paths::JOURNAL)).filter_map(|(_, record)| record).collect()
    }

    /// For each record: the packed result, `stored`, or the cause and the log.
    fn outcomes(&self) -> Vec<String> {
        let show = |record: Record| match record.end {
            End::Packed { content, .. } => String::from_utf8(content).unwrap(),
            End::Stored => "stored".into(),
            End::Failed(failure) => format!("{:?}: {}", failure.cause, String::from_utf8_lossy(&failure.log)),
        };
        self.records().into_iter().map(show).collect()
    }
}

/// Its key and title are its index.
fn task(index: usize, words: &[&str]) -> Task {
    Task {
        key: index.to_string(),
        title: index.to_string(),
        words: words.iter().map(|word| word.as_bytes().into()).collect(),
        output: format!("{}/output/f", paths::TASK).into(),
        prints_result: true,
        may_pack: true,
        ..Task::default()
    }
}

fn shell_tasks(lines: &[&str]) -> Vec<Task> {
    lines.iter().enumerate().map(|(index, line)| task(index, &["sh", "-c", line])).collect()
}

fn codes(exits: &[Exit]) -> Vec<i32> {
    exits.iter().map(|exit| exit.code).collect()
}
