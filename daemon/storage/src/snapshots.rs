//! Taking, restoring and deleting snapshots of volumes.

use crate::Storage;
use crate::storage::{blocking, new_ino, now_ns};
use gaggle_sched::storage::{
    Error, Name, Operation, Records, Rejection, Snapshot, Version, VolumeSnapshot, is_valid_handle, mirror,
};
use std::time::Instant;

/// A plan is made again if another writer, or a repeat after an unknown outcome, gets in its way.
const ATTEMPTS: usize = 8;

impl Storage {
    pub(crate) fn find_snapshot(&self, volume: &str, name: &str) -> Result<VolumeSnapshot, Error> {
        self.read(|records| records.snapshot(volume, name)).ok_or_else(|| {
            Error::Invalid(format!(
                "the volume has no snapshot {name:?}; `gaggle volume snapshots` lists them"
            ))
        })
    }

    pub(crate) async fn take_snapshot(&self, volume: &str, name: &str) -> Result<(), Error> {
        if !is_valid_handle(name) {
            return Err(Error::Invalid(format!(
                "{name:?} cannot name a snapshot: use letters, digits, '-' and '.'"
            )));
        }
        let began = Instant::now();
        let state = self.snapshot();
        let records = Records(&state);
        let usage = records.tree(volume).usage();
        if records.snapshot(volume, name).is_some() {
            return Err(Error::Invalid(format!("the snapshot {name} exists already; choose another name")));
        } else if let Err(Error::NoSpace(why)) = records.check_files(volume, usage.files.max(0) as usize) {
            return Err(Error::NoSpace(format!("a snapshot's {} files count too, and {why}", usage.files)));
        }
        let snapshot = VolumeSnapshot {
            name: name.into(),
            id: rand::random(),
            taken_ns: now_ns(),
            usage,
            version: Version::default(),
        };
        let taken = async {
            self.copy_tree(&state, volume, &snapshot.tree(volume), &[]).await?;
            let listed =
                self.commit_all(volume, None, &[Operation::AddSnapshot(snapshot.clone())], &[]).await;
            listed.rejection.map_or(Ok(()), |rejection| Err(Error::from(rejection)))?;
            // Until it was listed, its records were garbage.
            match began.elapsed() < self.config.grace {
                true => Ok(()),
                false => {
                    Err(Error::Io("the snapshot took too long; see `gaggle status`, and try again".into()))
                }
            }
        };
        let taken = taken.await;
        if taken.is_err() {
            // Garbage collection removes what this leaves.
            let _ = self.delete_snapshot(volume, &snapshot).await;
        }
        taken
    }

    /// Makes a path of the volume what it is in the snapshot.
    pub(crate) async fn restore_snapshot(
        &self,
        volume: &str,
        name: &str,
        path: &[Name],
    ) -> Result<(), Error> {
        let snapshot = self.find_snapshot(volume, name)?;
        self.copy_tree(&self.snapshot(), &snapshot.tree(volume), volume, path).await
    }

    pub(crate) async fn delete_snapshot(&self, volume: &str, snapshot: &VolumeSnapshot) -> Result<(), Error> {
        let state = self.snapshot();
        self.delete_records(Records(&state).snapshot_deletion(volume, snapshot)).await
    }

    /// Makes `path` in the tree `to` what it is in the tree `from` of an earlier state.
    async fn copy_tree(&self, state: &Snapshot, from: &str, to: &str, path: &[Name]) -> Result<(), Error> {
        for _ in 0..ATTEMPTS {
            let states = [state.clone(), self.snapshot()];
            let trees = [from, to].map(str::to_owned);
            let path = path.to_vec();
            let plan = blocking(move || {
                mirror(
                    Records(&states[0]).tree(&trees[0]),
                    Records(&states[1]).tree(&trees[1]),
                    &path,
                    new_ino,
                )
            });
            match self.commit_all(to, None, &plan.await?, &[]).await.rejection {
                None => return Ok(()),
                Some(Rejection::Failed(Error::Exists | Error::NotFound | Error::Stale | Error::NotEmpty)) => {
                }
                Some(rejection) => return Err(rejection.into()),
            }
        }
        Err(Error::Invalid("pods keep changing the same files; stop them and repeat the command".into()))
    }
}
