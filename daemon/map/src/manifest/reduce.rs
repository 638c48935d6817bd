//! The command of the reduce step, and the files that tell it where the results are.

use super::script::{self, PACKED_DIRECTORY, SCRATCH_DIRECTORY, inline, lines, quoted, section};
use super::supervisor::node_program;
use crate::plan::layout::{INPUTS, LIST, OUTPUT, REDUCED, TASKS, UNPACK};
use crate::plan::selection::Selection;
use crate::plan::{Plan, Reduce, escape, pipes};
use gaggle_base::platform::to_bytes;
use gaggle_worker::paths;
use gaggle_worker::settings::Role;

/// Its `{output}` and its command, escaped.
pub(super) fn words(plan: &Plan, reduce: &Reduce) -> (String, Vec<String>) {
    let file = |name: &str| format!("/gaggle/{INPUTS}/{}/{name}", reduce.list);
    let output = script::output(REDUCED);
    let list = if reduce.queued.is_empty() { file(LIST) } else { paths::PATTERNS.into() };
    let mut line = inline("reduce", &[("list", &list), ("line", &reduce_line(plan, &output))]);
    let earlier = reduce.packed().next().map(|_| format!("sh {}", file(UNPACK)));
    let own = Some(reduce.queued.len()).filter(|count| *count > 0);
    let own = own.map(|count| format!("{} {} {count} {}", node_program(), Role::Unpack.word(), file(LIST)));
    for command in earlier.into_iter().chain(own) {
        line = inline("unpack", &[("command", &command), ("reduce", &line)]);
    }
    let words = pipes::guard(&["sh".into(), "-c".into(), line]);
    (output, words.iter().map(|word| escape(word.as_bytes())).collect())
}

/// The user's line after what its placeholders need, for a shell whose arguments are all results.
fn reduce_line(plan: &Plan, output: &str) -> String {
    let mut lists = String::new();
    let mut choice = String::new();
    let mut results = Vec::new();
    for (index, Selection { placeholder, is_file, suffix, is_inverted }) in
        plan.command.selections().into_iter().enumerate()
    {
        let file = format!("{SCRATCH_DIRECTORY}/inputs-{index}.txt");
        let action = |is_skipped| if is_skipped { "continue" } else { ":" };
        let values = [
            ("placeholder", placeholder),
            ("suffix", suffix),
            ("matching", action(is_inverted)),
            ("other", action(!is_inverted)),
            ("file", &file),
        ];
        if is_file {
            lists += &lines("list-results", &values);
        } else if !suffix.is_empty() || is_inverted {
            choice = lines("choose-results", &values);
        }
        results.push((placeholder, if is_file { file } else { "\"$@\"".into() }));
    }
    lists + &choice + &plan.command.reduce_line(output, &results)
}

/// The line that tells the reduce step where the results are.
pub(crate) fn result_patterns(reduce: &Reduce) -> String {
    let patterns = reduce.parts.iter().map(|(key, depth)| {
        let directory = match reduce.elsewhere.get(key) {
            None if reduce.queued.contains(key) => format!("{PACKED_DIRECTORY}/{key}/{OUTPUT}"),
            None => format!("/gaggle/{TASKS}/{key}/{OUTPUT}"),
            Some(stored) if stored.packed.is_some() => format!("{PACKED_DIRECTORY}/{key}/{OUTPUT}"),
            Some(stored) => format!("/gaggle/{}", stored.as_input()),
        };
        format!("{directory}/{}* ", "*/".repeat(*depth))
    });
    patterns.collect::<String>() + "\n"
}

/// A script that writes packed results to files.
pub(crate) fn unpacking(reduce: &Reduce) -> Vec<u8> {
    let files = reduce.packed().filter_map(|stored| {
        let name = gaggle_client_base::volume::path_of(&stored.entries.first()?.path);
        let directory = format!("{PACKED_DIRECTORY}/{}/{OUTPUT}/", stored.key);
        Some(([directory.as_bytes(), &to_bytes(&name)].concat(), stored.packed.as_deref()?))
    });
    let mut script = Vec::new();
    // A hundred paths fit any limit on arguments.
    for files in files.collect::<Vec<_>>().chunks(100) {
        let directories = quoted(files.iter().map(|(path, _)| parent(path)));
        script.extend(section("make-directories", &[("paths", &directories)]));
        script.extend(files.iter().flat_map(|(path, content)| write_file(path, content)));
    }
    script
}

fn write_file(path: &[u8], content: &[u8]) -> Vec<u8> {
    let mut format = Vec::new();
    for byte in content {
        match byte.is_ascii_alphanumeric() || b" .,".contains(byte) {
            true => format.push(*byte),
            false => format.extend(format!("\\{byte:03o}").bytes()),
        }
    }
    section("write-file", &[("content", &format), ("path", &quoted([path]))])
}

fn parent(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::platform::to_path;

    #[test]
    fn every_byte_passes_through_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> =
            b"-%s __path__ 1\\n".iter().copied().chain((0..=255).flat_map(|byte| [byte, b'7'])).collect();
        let name: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
        let path = dir.path().join(to_path(&name));
        std::fs::write(dir.path().join("script"), write_file(&to_bytes(&path), &content)).unwrap();
        for shell in ["sh", "bash"] {
            assert!(
                std::process::Command::new(shell).arg(dir.path().join("script")).status().unwrap().success()
            );
            assert_eq!(std::fs::read(&path).unwrap(), content, "{shell}");
        }
    }
}
