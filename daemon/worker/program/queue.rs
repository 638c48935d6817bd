//! The thread that asks for leases, and reads the leased tasks from the list.

use crate::ledger::Ledger;
use crate::list::Task;
use crate::paths::{self, SUBMISSION};
use crate::protocol::{Ask, Lease, Reply};
use crate::{sys, wire};
use std::collections::hash_map::{Entry, HashMap};
use std::fs::File;
use std::io::{self, BufReader, Seek};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
const MAX_OPEN_PARTS: usize = 32;
pub const MAX_TASK_BYTES: usize = 64 << 20;

/// `call` holds no descriptor yet. Returns the exit code.
pub fn serve(ledger: &Ledger, mut call: impl FnMut(&Ask) -> io::Result<Reply>) -> i32 {
    // SAFETY: the thread has just begun, and the ledger holds no descriptors.
    unsafe { sys::detach_descriptors() };
    let mut list = List::default();
    let mut answered = Instant::now();
    let mut pause = FIRST_PAUSE;
    loop {
        let ask = ledger.next_ask(answered);
        let began = Instant::now();
        let sent = SystemTime::now();
        let Ok(reply) = call(&ask) else {
            thread::sleep(pause);
            pause = LONGEST_PAUSE.min(pause * 2);
            continue;
        };
        answered = began;
        pause = FIRST_PAUSE;
        let tasks = reply.leases.iter().map(|lease| list.read(*lease)).collect::<io::Result<_>>();
        let tasks = tasks.unwrap_or_else(|error| crate::fail_to_read_list(&error));
        if let Some(code) = ledger.settle(&ask, sent, &reply, tasks) {
            return code;
        }
    }
}

/// Parts stay open, since opening one asks the leader.
#[derive(Default)]
struct List {
    parts: HashMap<u32, BufReader<File>>,
}

impl List {
    fn read(&mut self, lease: Lease) -> io::Result<Task> {
        if self.parts.len() > MAX_OPEN_PARTS {
            self.parts.clear();
        }
        let part = match self.parts.entry(lease.part) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(closed) => {
                let file = File::open(Path::new(SUBMISSION).join(paths::part(lease.part)))?;
                closed.insert(BufReader::with_capacity(32 << 10, file))
            }
        };
        // A relative seek keeps the buffer.
        let position = part.stream_position()?;
        part.seek_relative(i64::from(lease.offset) - position as i64)?;
        wire::read(part, MAX_TASK_BYTES)
    }
}
