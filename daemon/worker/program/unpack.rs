//! Gives the reduce step the results of its own submission. The client cannot know beforehand which will be in a journal.

use crate::journal::{self, End};
use crate::paths::{self, JOURNAL, PACKED, PATTERNS, RESULTS, SUBMISSION, TASK};
use crate::settings::FAILED_VARIABLE;
use crate::{list, tree};
use std::collections::HashMap;
use std::env;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

/// Each task gets `KEY` in [`PACKED`]: a directory with its result, or a link to the one in the volume.
pub fn run() -> io::Result<()> {
    let number =
        |word: Option<String>| word.and_then(|word| word.parse().ok()).ok_or(io::ErrorKind::InvalidInput);
    let expected: usize = number(env::args().nth(2))?;
    let patterns = fs::read_to_string(env::args().nth(3).ok_or(io::ErrorKind::InvalidInput)?)?;
    let failed: usize = number(env::var(FAILED_VARIABLE).ok())?;
    let submission = Path::new(SUBMISSION);
    let mut outputs = outputs(submission)?;
    // A command that finishes another's upload lists only the tasks that it has too.
    let unlisted = expected.saturating_sub(outputs.len());
    let mut journals = tree::names(submission)?;
    journals.retain(|name| name.as_bytes().ends_with(JOURNAL.as_bytes()));
    journals.sort();
    for name in journals {
        let mut file = BufReader::new(File::open(submission.join(name))?);
        let mut unread = Vec::new();
        while file.read_until(b'\n', &mut unread)? > 0 {
            let mut read = 0;
            for (lines, record) in journal::entries(&unread) {
                read += lines.len();
                let Some(record) = record else { continue };
                let Some(output) = outputs.get(&record.key) else { continue };
                let directory = Path::new(PACKED).join(&record.key);
                match record.end {
                    End::Failed(_) => continue,
                    End::Stored => symlink(Path::new(RESULTS).join(&record.key), directory)?,
                    End::Packed { suffix, content } => {
                        let path = [directory.as_os_str().as_bytes(), output, suffix.as_bytes()].concat();
                        tree::create_parent(tree::path_of(&path))?;
                        fs::write(tree::path_of(&path), content)?;
                    }
                }
                outputs.remove(&record.key);
            }
            unread.drain(..read);
        }
    }
    let missing = outputs.len() + unlisted;
    if missing != failed || unlisted > 0 {
        return Err(io::Error::other(format!(
            "{missing} of them are in no journal, and {failed} have failed"
        )));
    }
    let has_failed = |pattern: &&str| {
        pattern
            .strip_prefix(PACKED)
            .and_then(|rest| rest.split('/').nth(1))
            .is_some_and(|key| outputs.contains_key(key))
    };
    fs::write(
        PATTERNS,
        Vec::from_iter(patterns.split_whitespace().filter(|it| !has_failed(it))).join(" ") + "\n",
    )
}

/// The `{output}` of each task, without [`TASK`], by key.
fn outputs(submission: &Path) -> io::Result<HashMap<String, Vec<u8>>> {
    let mut outputs = HashMap::new();
    for index in 0.. {
        let part = match fs::read(submission.join(paths::part(index))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            part => part?,
        };
        for (_, task) in list::tasks(&part).ok_or(io::ErrorKind::InvalidData)? {
            let output = task.output.strip_prefix(TASK.as_bytes()).ok_or(io::ErrorKind::InvalidData)?;
            outputs.insert(task.key, output.into());
        }
    }
    Ok(outputs)
}
