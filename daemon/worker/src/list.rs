//! The task list of a submission. It is stored in [parts](crate::paths::part), each a sequence of [`Task`]s. The client writes a
//! part once the inputs of its tasks are in the volume.

use crate::wire::{Wire, record};

record! {
    /// A command, and where its files are.
    pub struct Task {
        /// Names its result.
        pub key: String,
        /// What users know it as.
        pub title: String,
        /// The program and its arguments.
        pub words: Vec<Vec<u8>>,
        /// The path of `{output}`, below `output` in [`TASK`](crate::paths::TASK).
        pub output: Vec<u8>,
        /// Its standard output goes to that path.
        pub prints_result: bool,
        /// A small result may go into the journal.
        pub may_pack: bool,
        /// Its input, if that is small.
        pub packed: Option<Packed>,
        /// The entries of [`STORED`](crate::paths::STORED) to which it needs links in [`INPUTS`](crate::paths::INPUTS).
        pub stored: Vec<String>,
        /// The input beside which it should run.
        pub reads: Option<Place>,
    }
}

record! {
    /// A file that travels in the list.
    pub struct Packed {
        /// Below [`INPUTS`](crate::paths::INPUTS), and absolute.
        pub path: Vec<u8>,
        /// Its bytes.
        pub content: Vec<u8>,
    }
}

record! {
    /// A file in a volume.
    pub struct Place {
        /// The claim, in the run's namespace. Empty for a file that is read in place.
        pub claim: String,
        /// From the volume's root.
        pub path: Vec<u8>,
    }
}

/// The tasks of a part, each after the offset at which it begins. `None` if the part is damaged.
pub fn tasks(part: &[u8]) -> Option<Vec<(u32, Task)>> {
    let mut rest = part;
    let next = || {
        let offset = u32::try_from(part.len() - rest.len()).ok();
        (!rest.is_empty()).then(|| offset.zip(Task::take(&mut rest)))
    };
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task() -> Task {
        Task {
            key: "key".into(),
            words: vec![b"1:,".into(), Vec::new(), vec![0xff]],
            packed: Some(Packed { path: b"/a".into(), content: Vec::new() }),
            ..Task::default()
        }
    }

    #[test]
    fn a_part_has_whole_tasks_at_their_offsets() {
        let first = task().encode();
        let part = [first.clone(), Task::default().encode()].concat();
        assert_eq!(tasks(&part).unwrap(), [(0, task()), (first.len() as u32, Task::default())]);
        for cut in (1..part.len()).filter(|cut| *cut != first.len()) {
            assert_eq!(tasks(&part[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn fuzz_parts() {
        gaggle_fuzz::run([task().encode().repeat(2)], |part| {
            for (offset, task) in tasks(part).into_iter().flatten() {
                assert_eq!(Task::take(&mut &part[offset as usize..]), Some(task));
            }
        });
    }
}
