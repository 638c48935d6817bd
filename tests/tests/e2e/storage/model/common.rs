//! Operations of several pods on the same files, each with a result that no interleaving may change.

use anyhow::{Result, ensure};
use gaggle_lab::seed::Seed;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Each pod owns so many bytes of the file `stripes`.
const STRIPE: usize = 70_000;

/// What one pod has done so far.
#[derive(Default)]
pub(super) struct Pod {
    pub index: usize,
    increments: [u64; 2],
    appends: usize,
    outputs: usize,
    stripe: Vec<u8>,
}

fn open(path: &Path) -> Result<File> {
    Ok(File::options().read(true).write(true).create(true).truncate(false).open(path)?)
}

fn count(file: &File) -> Result<u64> {
    let mut bytes = [0; 8];
    file.read_at(&mut bytes, 0)?;
    Ok(u64::from_be_bytes(bytes))
}

/// Content that shows whether it is whole.
fn sealed(number: usize) -> String {
    format!("{number:08}").repeat(1 + number % 7 * 400)
}

fn check_sealed(text: &str) -> Result<()> {
    ensure!(
        text.get(..8).and_then(|number| number.parse().ok()).is_some_and(|number| text == sealed(number)),
        "{} torn bytes",
        text.len()
    );
    Ok(())
}

impl Pod {
    pub(super) fn new(index: usize) -> Self {
        Self { index, stripe: vec![0; STRIPE], ..Self::default() }
    }

    pub(super) fn step(&mut self, random: &mut Seed, root: &Path) -> Result<()> {
        let me = self.index;
        match random.below(8) {
            counter @ (0 | 1) => {
                let file = open(&root.join(format!("counter-{counter}")))?;
                let whole =
                    libc::flock { l_type: libc::F_WRLCK as _, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
                if counter == 0 {
                    file.lock()?;
                } else {
                    fcntl(&file, FcntlArg::F_SETLKW(&whole))?;
                }
                file.write_all_at(&(count(&file)? + 1).to_be_bytes(), 0)?;
                self.increments[counter] += 1;
            }
            2 => {
                let line = format!("{me} {:0600}\n", self.appends);
                File::options()
                    .create(true)
                    .append(true)
                    .open(root.join("log"))?
                    .write_all(line.as_bytes())?;
                self.appends += 1;
            }
            3 => {
                let offset = random.below(STRIPE - 5000);
                let part = &mut self.stripe[offset..][..1 + random.below(5000)];
                part.fill(1 + random.below(255) as u8);
                open(&root.join("stripes"))?.write_all_at(part, (me * STRIPE + offset) as u64)?;
            }
            4 => {
                let new = root.join(format!("new-{me}"));
                fs::write(&new, sealed(random.below(1000)))?;
                fs::rename(new, root.join("state"))?;
            }
            5 => match fs::read_to_string(root.join("state")) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    ensure!(self.outputs == 0, "the state has vanished")
                }
                text => check_sealed(&text?)?,
            },
            6 if root.join("state").exists() => {
                let name = format!("output-{me}-{}", self.outputs);
                fs::write(root.join(&name), sealed(self.outputs))?;
                File::create_new(root.join(name + ".done"))?;
                self.outputs += 1;
            }
            _ => drop(check_outputs(root)?),
        }
        Ok(())
    }
}

/// Every marker's output must be whole. Returns their number.
fn check_outputs(root: &Path) -> Result<usize> {
    let paths = fs::read_dir(root)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let markers: Vec<_> =
        paths.iter().filter(|path| path.extension().is_some_and(|end| end == "done")).collect();
    markers.iter().try_for_each(|marker| check_sealed(&fs::read_to_string(marker.with_extension(""))?))?;
    Ok(markers.len())
}

pub(super) fn check(pods: &[Pod], root: &Path) -> Result<()> {
    for counter in 0..2 {
        let found = count(&open(&root.join(format!("counter-{counter}")))?)?;
        let expected: u64 = pods.iter().map(|pod| pod.increments[counter]).sum();
        ensure!(found == expected && found > 0, "counter {counter} is {found}, not {expected}");
    }
    let log = fs::read_to_string(root.join("log"))?;
    let mut stripes = fs::read(root.join("stripes"))?;
    stripes.resize(pods.len() * STRIPE, 0);
    for Pod { index, appends, stripe, .. } in pods {
        let lines = log.lines().filter(|line| line.starts_with(&format!("{index} ")));
        ensure!(
            lines.eq((0..*appends).map(|number| format!("{index} {number:0600}"))),
            "pod {index} lost a line"
        );
        ensure!(stripes[index * STRIPE..][..STRIPE] == *stripe, "a write of pod {index} was undone");
    }
    ensure!(check_outputs(root)? == pods.iter().map(|pod| pod.outputs).sum::<usize>(), "a marker is missing");
    check_sealed(&fs::read_to_string(root.join("state"))?)
}
