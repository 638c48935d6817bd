//! Pods on different nodes that use the same files. The programs run on the nodes, in the pods' mounts.

use super::{eventually_says, pieces};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop};
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};

/// `me` is the node's number. `meet` returns once all three programs have called it.
const PRELUDE: &str = r#"
import errno, fcntl, os, subprocess, sys, time
me = int(sys.argv[1])
def until(done):
    while not done():
        time.sleep(0.1)
def meet(name):
    open(f"{name}-{me}", "w").close()
    for other in (1, 2, 3):
        until(lambda: os.path.exists(f"{name}-{other}"))
def fails(code, call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        assert error.errno == code, error
    else:
        raise AssertionError(f"{call} succeeded")
"#;

/// One counter is opened under its lock. The other stays open, so its cached pages must be dropped.
const COUNTERS: &str = r#"
kept = os.open("kept", os.O_RDWR | os.O_CREAT)
meet("count")
for _ in range(30):
    with open("lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        count = int(open("reopened").read()) if os.path.exists("reopened") else 0
        with open("reopened", "w") as file:
            file.write(str(count + 1))
    fcntl.lockf(kept, fcntl.LOCK_EX)
    os.pwrite(kept, b"%03d" % (int(os.pread(kept, 3, 0) or 0) + 1), 0)
    fcntl.lockf(kept, fcntl.LOCK_UN)
meet("counted")
assert [open(name).read() for name in ("reopened", "kept")] == ["90", "090"]
"#;

/// All three read a database in WAL mode at once. Then they write: whatever is acknowledged must be there at the end.
const DATABASE: &str = r#"
import sqlite3
def connect():
    return sqlite3.connect("wal.db", timeout=20, isolation_level=None)
def insert(db):
    try:
        db.execute("insert into t values (?)", (me,))
        return 1
    except sqlite3.OperationalError:
        return 0
if me == 1:
    db = connect()
    db.executescript("pragma journal_mode=wal; create table t(n)")
    db.close()
meet("made")
db = connect()
assert db.execute("select count(*) from t").fetchone() == (0,)
meet("read")
assert me != 1 or not insert(db), "it wrote under a reader"
meet("tried")
db.close()
meet("closed")
db = connect()
written = insert(db) if me == 1 else 0
meet("first")
for _ in range(20 if me == 1 else 1):
    written += insert(db)
    time.sleep(0.1)
db.close()
meet("written")
db = connect()
assert written == db.execute("select count(*) from t where n = ?", (me,)).fetchone()[0] == (21 if me == 1 else written)
assert db.execute("pragma integrity_check").fetchone() == ("ok",)
db.close()
"#;

/// As the Python client of Prometheus does it. Then all three change one page.
const MAPPINGS: &str = r#"
import mmap, re
if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 6):
    with open(f"metrics-{me}", "a+b") as file:
        file.truncate(8192)
        with mmap.mmap(file.fileno(), 8192) as mapped:
            mapped[4096:4100] = b"text"
    meet("mapped")
    assert open(f"metrics-{me % 3 + 1}", "rb").read() == bytes(4096) + b"text" + bytes(4092)
if me == 1:
    with open("page", "wb") as file:
        file.write(bytes(4096))
meet("page")
with open("page", "r+b") as file, mmap.mmap(file.fileno(), 4096) as mapped:
    mapped[me] = me
    meet("changed")
"#;

const LOCKS_END: &str = r#"
file = os.open("ranges", os.O_RDWR | os.O_CREAT)
fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 10, 10 * me)
if me == 1:
    holder = subprocess.Popen(["flock", "-F", "held", "sh", "-c", "echo; exec sleep 600"], stdout=subprocess.PIPE)
    holder.stdout.readline()
meet("locked")
fails(errno.EAGAIN, fcntl.lockf, file, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, 10 * (me % 3 + 1))
fails(errno.EAGAIN, fcntl.flock, os.open("held", os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
assert subprocess.run(["timeout", "0.3", "flock", "held", "true"]).returncode == 124
meet("refused")
if me == 1:
    holder.kill()
subprocess.run(["flock", "held", "true"], check=True)
os.close(os.open("ranges", os.O_RDONLY))
meet("closed")
fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
"#;

/// The parts meet inside pieces, and in one case inside an inline extent.
const PARTS: &str = r#"
sizes = {"large": 9_000_001, "small": 100}
files = {name: os.open(name, os.O_RDWR | os.O_CREAT) for name in sizes}
meet("opened")
for name, size in sizes.items():
    os.pwrite(files[name], bytes([me]) * size, (me - 1) * size)
meet("written")
for file in files.values():
    os.close(file)
meet("saved")
for name, size in sizes.items():
    assert open(name, "rb").read() == b"".join(bytes([part]) * size for part in (1, 2, 3)), name
"#;

const REPLACEMENTS: &str = r#"
def replace(text):
    with open(f"new-{me}", "w") as file:
        file.write(text)
    os.replace(f"new-{me}", "state")
replace("00" * 400)
meet("replace")
for number in range(40 if me < 3 else 0):
    replace(f"{number:02}" * 400)
open(f"replaced-{me}", "w").close()
while not all(os.path.exists(f"replaced-{other}") for other in (1, 2)):
    for _ in range(20):
        text = open("state").read()
        assert len(text) == 800 == os.stat("state").st_size and text == text[:2] * 400, text
"#;

/// Several rounds, since the periodic commit of an open file may come between the two writers.
const REWRITES: &str = r#"
for name in ("contested-1", "contested-2", "contested-3"):
    if me == 1:
        with open(name, "w") as file:
            file.write("old")
        mine = os.open(name, os.O_WRONLY | os.O_TRUNC)
        os.write(mine, b"mine")
    meet(f"{name}-open")
    if me == 2:
        with open(name, "a") as file:
            file.write(" and theirs")
    meet(f"{name}-appended")
    if me == 1:
        os.close(mine)
meet("rewritten")
texts = [open(f"contested-{number}").read() for number in (1, 2, 3)]
assert "mine" in texts, texts
"#;

const ERRORS: &str = r#"
os.makedirs("gone", exist_ok=True)
gone = os.open("gone", os.O_RDONLY)
meet("create")
try:
    only = os.open("only", os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    os.mkdir("winner")
except FileExistsError:
    assert os.path.exists("only") and "only" in os.listdir(".") and os.stat("only").st_size == 0
else:
    os.rmdir("gone")
    with open("winners", "a") as file:
        file.write("x")
    os.close(only)
meet("created")
assert open("winners").read() == "x"
fails(errno.ENAMETOOLONG, os.stat, "n" * 256)
fails(errno.EPERM, os.link, "winner", "other")
fails(errno.ENOENT, lambda: os.open("file", os.O_WRONLY | os.O_CREAT, dir_fd=gone))
fails(errno.ENOENT, lambda: os.mkdir("below", dir_fd=gone))
os.fstat(gone)
"#;

/// Every child's exit flushes the log.
const LOG: &str = "(seq 600000; for i in $(seq 100); do /bin/date; done) > log";
const HEADER: &str = "for i in $(seq 40); do printf %04d $i | dd of=log conv=notrunc,fsync status=none; done";

struct Mounts<'a> {
    bench: &'a Bench,
    paths: [OnceLock<PathBuf>; 3],
}

impl Mounts<'_> {
    fn shell(&self, node: &Desktop, script: &str, input: &str) -> Result<String> {
        let path = self.paths[node.index() - 1].wait();
        node.exec_with(
            &format!("set -e; cd '{}'; mkdir -p sharing; cd sharing; {script}", path.display()),
            input,
        )?
        .ok()
    }

    /// Runs a program on all nodes at once. Reports every failure, since one makes the others wait in vain.
    fn python(&self, program: &str) -> Result<()> {
        let failures = Mutex::new(Vec::new());
        self.bench.each(|node| {
            let command = format!("timeout 100 /usr/bin/python3 - {}", node.index());
            let outcome = self.shell(node, &command, &format!("{PRELUDE}{program}"));
            failures.lock().ok().context("poisoned")?.extend(outcome.err());
            Ok(())
        })?;
        let failures = failures.into_inner()?;
        ensure!(failures.is_empty(), "{program}{failures:#?}");
        Ok(())
    }

    /// The bytes of pieces that a script adds on all nodes together.
    fn stored_by(&self, script: &str) -> Result<u64> {
        let stored = || -> u64 {
            let copies = self.bench.desktops().iter().flat_map(pieces).flatten();
            copies.flat_map(|copy| copy.metadata()).map(|copy| copy.len()).sum()
        };
        let before = stored();
        self.shell(self.bench.desktop(1), script, "")?;
        Ok(stored() - before)
    }
}

pub(super) fn pods_share_files(bench: &Bench) -> Result<()> {
    let mounts = Mounts { bench, paths: Default::default() };
    bench.each(|node| {
        let path = node.mount_volume(&format!("share-{}", node.index()), "data")?;
        mounts.paths[node.index() - 1].get_or_init(|| path);
        Ok(())
    })?;
    for program in [COUNTERS, LOCKS_END, PARTS, REPLACEMENTS, REWRITES, ERRORS, DATABASE, MAPPINGS] {
        mounts.python(program)?;
    }
    eventually_says(bench.desktop(1), "describe pod share-1", "rewrote \"contested-")?;
    eventually_says(bench.desktop(1), "describe pod share-1", "uses \"wal.db-shm\", and an SQLite database")?;
    eventually_says(bench.desktop(1), "get events", "changed \"page\" through a memory mapping")?;

    for script in [LOG, HEADER] {
        let stored = mounts.stored_by(script)?;
        ensure!(stored < 16_000_000, "`{script}` stored {stored} bytes for two copies of 4 MB");
    }
    ensure!(
        mounts.shell(bench.desktop(2), "head -c 4 log; wc -l < log", "")? == "0040600098\n",
        "the log is wrong"
    );
    Ok(())
}
