//! Gives the reduce step the results of its own submission. The client cannot know beforehand which will be in a journal.

use crate::journal::{self, End};
use crate::paths::{self, JOURNAL, PACKED, RESULTS, SUBMISSION, TASK};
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
    let expected: usize =
        env::args().nth(2).and_then(|word| word.parse().ok()).ok_or(io::ErrorKind::InvalidInput)?;
    let submission = Path::new(SUBMISSION);
    let mut outputs = outputs(submission)?;
    // A command that finishes another's upload lists only the tasks that it has too.
    let unlisted = expected.saturating_sub(outputs.len());
    let mut journals = tree::names(submission)?;
    journals.retain(|name| name.as_bytes().ends_with(JOURNAL.as_bytes()));
    journals.sort();
    for name in journals {
        let mut file = BufReader::new(File::open(submission.join(name))?);
        let mut line = Vec::new();
        while file.read_until(b'\n', &mut line)? > 0 {
            for record in journal::entries(&line).filter_map(|(_, record)| record) {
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
            line.clear();
        }
    }
    match outputs.len() + unlisted {
        0 => Ok(()),
        count => Err(io::Error::other(format!("{count} of them are in no journal"))),
    }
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
