//! The locks of one instance.
//!
//! A file system call runs on a blocking thread, and continues after its instance has been killed. A write or a removal
//! that ended after the next holder had begun would corrupt the database. Each such call owns a reference to the
//! instance's [`FileThreads`], so the locks are released only when all those references are gone.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use husk_util::task::BoxFuture;
use tokio::runtime::Handle;
use wasmtime::component::{Resource, ResourceTable, ResourceTableError};

use super::FileId;
use super::directory::{Key, Lock};
use crate::host::fs::closing::poll_until;
use crate::limits::file_threads::FileThreads;

/// The databases that are locked by instances which have ended, but still have calls in progress.
static ENDING: Mutex<Vec<FileId>> = Mutex::new(Vec::new());

/// An entry of the resource table that makes a lock's descriptor count towards the instance's limit.
struct LockHandle;

/// The lock directories that an instance holds.
#[derive(Default)]
pub(in crate::host::fs) struct DotLocks {
    held: BTreeMap<Key, (Lock, Resource<LockHandle>)>,
    /// The instance's threads and the engine's runtime, once a lock has been acquired.
    threads: Option<(FileThreads, Handle)>,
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
        threads: FileThreads,
        tasks: Handle,
    ) -> Result<(), ResourceTableError> {
        // Another program may have removed the directory of an earlier lock.
        self.remove(&lock.key, table)?;

        self.held.insert(lock.key.clone(), (lock, table.push(LockHandle)?));
        self.threads = Some((threads, tasks));
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &Key, table: &mut ResourceTable) -> Result<(), ResourceTableError> {
        if let Some((_, handle)) = self.held.remove(key) {
            table.delete(handle)?;
        }
        Ok(())
    }
}

impl Drop for DotLocks {
    fn drop(&mut self) {
        let Some((threads, tasks)) = self.threads.take() else { return };
        if self.held.is_empty() || !threads.is_in_use() {
            return;
        }

        let locks = Ending::new(std::mem::take(&mut self.held).into_values().map(|(lock, _)| lock).collect());
        let releasing: BoxFuture<'_, ()> = Box::pin(async move {
            poll_until(&|| !threads.is_in_use()).await;
            drop(locks);
        });
        tasks.spawn(releasing);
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
    // The last call may hang on another volume. The database is then busy.
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
    poll_until(&|| !ending().contains(&database) || std::time::Instant::now() >= deadline).await;
}

fn ending() -> MutexGuard<'static, Vec<FileId>> {
    ENDING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::database::{Database, Evidence};
    use super::super::directory::{Attempt, lock};
    use super::*;
    use crate::host::fs::intent::{Layer, Place};

    #[tokio::test]
    async fn lock_outlasts_calls_in_progress() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = Arc::new(File::create(dir.path().join("db")).expect("created"));
        let database = Database { id: FileId::from_file(&file).expect("an ID"), evidence: Evidence::Header };
        let attempt = || {
            let parent = Arc::new(File::open(dir.path()).expect("opened"));
            let place = Place { dir: parent, name: "db.lock".into(), mount: 0, layer: Layer::Upper, fixed_route: None };
            lock(place, database).expect("no failure")
        };

        let Attempt::Locked(first) = attempt() else { panic!("the database is not locked yet") };
        let call = FileThreads::default();
        let mut locks = DotLocks::default();
        locks.insert(first, &mut ResourceTable::new(), call.clone(), Handle::current()).expect("a free handle");
        drop(locks);

        assert!(tokio::time::timeout(Duration::from_millis(20), wait_for_ended_holder(database.id)).await.is_err());
        assert!(matches!(attempt(), Attempt::Busy));

        drop(call);
        wait_for_ended_holder(database.id).await;
        assert!(matches!(attempt(), Attempt::Locked(_)));
    }
}
