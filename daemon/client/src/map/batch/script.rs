//! The shell script of a batch.
//!
//! A task sees the same paths as in a pod of its own, since its result may depend on them.

use super::SMALL_BYTES;
use crate::duration::whole_seconds;
use crate::map::MapArgs;
use crate::map::command::{escape, quote};
use crate::map::inputs::Source;
use crate::map::plan::{Plan, Task};
use crate::map::pod::{self, PACKED_DIRECTORY, STORED_DIRECTORY, Step, TASK_DIRECTORY};
use crate::map::store::{INPUTS, OUTPUT, Stored};
use crate::volume::path_of;
use anyhow::Result;
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_sched::scheduler::unescape;
use std::path::Path;

const RUNNER: &str = include_str!("runner.sh");
const RESTORE_INCLUDES: &str = "gaggle_remove ./* ./.[!.]* ./..?*; cp -R /gaggle/include/. .";

#[derive(Default)]
struct Script(Vec<u8>);

impl Script {
    fn code(&mut self, code: &str) -> &mut Self {
        self.0.extend(code.as_bytes());
        self
    }

    /// Adds a space, and a word that the shell takes as it is.
    fn word(&mut self, word: &[u8]) -> &mut Self {
        self.code(" ").0.extend(quote(word));
        self
    }

    fn path(&mut self, path: &Path) -> &mut Self {
        self.word(&to_bytes(path))
    }

    /// Adds a line that writes a file without starting a process.
    fn file(&mut self, path: &Path, content: &[u8]) -> &mut Self {
        self.code("printf '");
        for byte in content {
            match byte.is_ascii_alphanumeric() || b" .,".contains(byte) {
                true => self.0.push(*byte),
                false => _ = self.code(&format!("\\{byte:03o}")),
            }
        }
        self.code("' >").path(path).code(" || exit\n")
    }
}

/// The local file of a task whose input travels in the script.
pub fn packed_input<'a>(plan: &Plan, task: &'a Task) -> Option<&'a Path> {
    let Source::File(path) = &task.item.input.as_ref()?.source else { return None };
    plan.hashed.size(path).is_some_and(|size| size <= SMALL_BYTES).then_some(path)
}

/// Where the pod has a task's input in a shared volume, escaped.
pub fn stored_input(plan: &Plan, task: &Task) -> Option<String> {
    let seen = pod::input(plan, task)?;
    match task.item.input.as_ref()?.source {
        Source::File(_) if packed_input(plan, task).is_none() => {
            Some(seen.replacen(&format!("/gaggle/{INPUTS}"), STORED_DIRECTORY, 1))
        }
        Source::Volume(_) => Some(seen),
        _ => None,
    }
}

/// Reads the packed inputs. The script expects `gaggle_journal`, `gaggle_attempt` and `gaggle_workflow` to be set.
pub fn for_batch(args: &MapArgs, plan: &Plan, tasks: &[&Task]) -> Result<Vec<u8>> {
    let timeout = args.timeout.map(|limit| whole_seconds(limit).to_string()).unwrap_or_default();
    let (once, each) = if plan.includes.is_some() { ("", RESTORE_INCLUDES) } else { (pod::MIRROR, ":") };
    let mut script = Script::default();
    script.code(RUNNER).code(&format!("gaggle_timeout={timeout} gaggle_small={SMALL_BYTES}\n"));
    script.code(&format!("gaggle_prepare() {{ {each}; }}\ngaggle_open\n{once}"));
    for task in tasks {
        add_task(&mut script, plan, task)?;
    }
    script.code("gaggle_close\n");
    Ok(script.0)
}

fn add_task(script: &mut Script, plan: &Plan, task: &Task) -> Result<()> {
    let output = Path::new(TASK_DIRECTORY).join(OUTPUT).join(&task.name);
    let input = pod::input(plan, task).unwrap_or_default();
    let source = task.item.input.as_ref().map(|input| &input.source);
    script.code("if gaggle_begin").word(task.key.as_bytes()).path(parent(&output));
    if let Some(local) = packed_input(plan, task) {
        let inside = to_path(&unescape(&input));
        script.path(parent(&inside)).code("; then\n").file(&inside, &plan.hashed.read(local)?);
    } else {
        script.code("; then\n");
        if let Some(Source::File(_)) = source {
            script.code(&format!("ln -s {STORED_DIRECTORY}/{} /gaggle/{INPUTS}/ || exit\n", task.content));
        }
    }
    let stdout = if plan.command.writes_output(Step::Map) { "-".as_ref() } else { output.as_path() };
    // Only a stored result can be sealed, which is when an input in a volume is checked for changes.
    let how = if matches!(source, Some(Source::Volume(_))) { " store" } else { " pack" };
    script.code("gaggle_run").word(task.item.title().as_bytes()).path(&output).path(stdout).code(how);
    let words = pod::words(plan, task, &escape(&to_bytes(&output)));
    for word in pod::before_command(plan).chain(words) {
        script.word(&unescape(&word));
    }
    script.code("\nfi\n");
    Ok(())
}

/// Writes packed results to files, for the reduce step.
pub fn for_unpacking<'a>(results: impl IntoIterator<Item = &'a Stored>) -> Vec<u8> {
    let files = results.into_iter().filter_map(|stored| {
        let path = Path::new(PACKED_DIRECTORY)
            .join(&stored.key)
            .join(OUTPUT)
            .join(path_of(&stored.entries.first()?.path));
        Some((path, stored.packed.as_deref()?))
    });
    let mut script = Script::default();
    // A hundred paths fit any limit on arguments.
    for files in files.collect::<Vec<_>>().chunks(100) {
        files
            .iter()
            .fold(script.code("mkdir -p"), |script, (path, _)| script.path(parent(path)))
            .code(" || exit\n");
        files.iter().fold(&mut script, |script, (path, content)| script.file(path, content));
    }
    script.0
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_passes_through_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> =
            b"-%s 1\\n".iter().copied().chain((0..=255).flat_map(|byte| [byte, b'7'])).collect();
        let name: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
        let path = dir.path().join(to_path(&name));
        let mut script = Script::default();
        script.file(&path, &content);
        std::fs::write(dir.path().join("script"), script.0).unwrap();
        for shell in ["sh", "bash"] {
            assert!(
                std::process::Command::new(shell).arg(dir.path().join("script")).status().unwrap().success()
            );
            assert_eq!(std::fs::read(&path).unwrap(), content, "{shell}");
        }
    }
}
