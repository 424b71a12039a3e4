//! The locks of one instance.
//!
//! A file system call runs on a blocking thread, and continues after its instance has been killed. A write or a removal
//! that ended after the next holder had begun would corrupt the database. Each such call owns a reference to its file or
//! directory, so the locks are released only when all those references are gone.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use wasmtime::component::{Resource, ResourceTable, ResourceTableError};

use super::FileId;
use super::database::open_files;
use super::directory::{Key, Lock};

/// Interval between two checks for the end of a killed instance's calls.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The databases that are locked by instances which have ended, but still have calls in progress.
static ENDING: Mutex<Vec<FileId>> = Mutex::new(Vec::new());

/// An entry of the resource table that makes a lock's descriptor count towards the instance's limit.
struct LockHandle;

/// The lock directories that an instance holds.
#[derive(Default)]
pub(in crate::host::fs) struct DotLocks {
    held: BTreeMap<Key, (Lock, Resource<LockHandle>)>,
    /// The files and directories that the instance may have changed while it has held a lock, by address.
    used: BTreeMap<usize, Weak<File>>,
    /// The engine's threads, once a lock has been acquired.
    threads: Option<Handle>,
}

impl DotLocks {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn any_beside_journal(&self) -> bool {
        self.held.values().any(|(lock, _)| lock.is_beside_journal)
    }

    pub(super) fn is_beside_journal(&self, key: &Key) -> bool {
        self.held.get(key).is_some_and(|(lock, _)| lock.is_beside_journal)
    }

    pub(super) fn insert(
        &mut self,
        lock: Lock,
        table: &mut ResourceTable,
        threads: Handle,
    ) -> Result<(), ResourceTableError> {
        // Another program may have removed the directory of an earlier lock.
        self.remove(&lock.key, table)?;

        self.held.insert(lock.key.clone(), (lock, table.push(LockHandle)?));
        self.threads = Some(threads);
        open_files(table).for_each(|file| self.track(file));
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &Key, table: &mut ResourceTable) -> Result<(), ResourceTableError> {
        if let Some((_, handle)) = self.held.remove(key) {
            table.delete(handle)?;
        }
        if self.held.is_empty() {
            self.used.clear();
        }
        Ok(())
    }

    /// Records a file or directory that a call may change. Only the instance and its calls may own it.
    pub(in crate::host::fs) fn track(&mut self, file: &Arc<File>) {
        if self.held.is_empty() {
            return;
        }

        if self.used.len().is_power_of_two() {
            self.used.retain(|_, known| known.strong_count() > 0);
        }
        self.used.insert(Arc::as_ptr(file).addr(), Arc::downgrade(file));
    }
}

impl Drop for DotLocks {
    fn drop(&mut self) {
        let used = std::mem::take(&mut self.used);
        let is_in_use = move || used.values().any(|file| file.strong_count() > 0);
        let Some(threads) = self.threads.take().filter(|_| is_in_use()) else { return };

        let locks = Ending::new(std::mem::take(&mut self.held).into_values().map(|(lock, _)| lock).collect());
        threads.spawn(async move {
            while is_in_use() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            drop(locks);
        });
    }
}

/// Locks whose databases are listed in [`ENDING`].
struct Ending(Vec<Lock>);

impl Ending {
    fn new(locks: Vec<Lock>) -> Self {
        ending().extend(locks.iter().map(|lock| lock.database));
        Self(locks)
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        let databases: Vec<FileId> = self.0.drain(..).map(|lock| lock.database).collect();
        ending().retain(|database| !databases.contains(database));
    }
}

/// Waits until no instance that has ended still locks a database. On Linux, a killed process likewise ends only after its
/// last call, so its successor does not find the database busy.
pub(super) async fn wait_for_ended_holder(database: FileId) {
    while ending().contains(&database) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn ending() -> MutexGuard<'static, Vec<FileId>> {
    ENDING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::super::database::{Database, Evidence};
    use super::super::directory::{Attempt, lock};
    use super::*;
    use crate::host::fs::intent::{Layer, Place};

    #[tokio::test]
    async fn lock_outlasts_calls_in_progress() {
        let dir = tempfile::tempdir().expect("a directory");
        let file_of_call = Arc::new(File::create(dir.path().join("db")).expect("created"));
        let database = Database { id: FileId::from_file(&file_of_call).expect("an ID"), evidence: Evidence::Header };
        let attempt = || {
            let parent = Arc::new(File::open(dir.path()).expect("opened"));
            let place = Place { dir: parent, name: "db.lock".into(), mount: 0, layer: Layer::Upper, fixed_route: None };
            lock(place, database).expect("no failure")
        };

        let Attempt::Locked(first) = attempt() else { panic!("the database is not locked yet") };
        let mut locks = DotLocks::default();
        locks.insert(first, &mut ResourceTable::new(), Handle::current()).expect("a free handle");
        locks.track(&file_of_call);
        drop(locks);

        assert!(tokio::time::timeout(4 * POLL_INTERVAL, wait_for_ended_holder(database.id)).await.is_err());
        assert!(matches!(attempt(), Attempt::Busy));

        drop(file_of_call);
        wait_for_ended_holder(database.id).await;
        assert!(matches!(attempt(), Attempt::Locked(_)));
    }
}
