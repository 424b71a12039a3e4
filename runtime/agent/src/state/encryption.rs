//! Encrypts the Secrets in the store. While a system update is on trial, the store keeps its format, because the
//! previous version must still be able to read it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use husk_store::{Follow, OpenError, Opened, Options, Store};
use husk_util::{Backoff, idle, run_blocking};

/// Interval between checks for the end of a trial, and the first delay after a failure.
const INTERVAL: Duration = Duration::from_secs(5);
/// Maximum delay after a failure. Each attempt writes a whole file.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// Opens the store and, unless the system is on trial, tries to encrypt it before anything is written to it.
pub(crate) fn open(path: &Path, options: Options, is_on_trial: bool) -> Result<Opened, OpenError> {
    let bounds = super::bounds::for_this_node();
    if is_on_trial {
        return Store::open(path, Options { follow: Some(Follow::EveryCommit), bounds, ..options });
    }
    let opened = Store::open(path, Options { follow: Some(Follow::Periodically), bounds, ..options })?;
    // `complete` repeats a failed attempt and logs its error.
    let _ = opened.store.encrypt();
    Ok(opened)
}

/// Encrypts the store once the trial is over, and retries after failures. Returns when the store is encrypted.
pub(crate) async fn complete(store: Arc<Store>, is_on_trial: impl Fn() -> bool) {
    while is_on_trial() {
        idle(tokio::time::sleep(INTERVAL)).await;
    }
    let mut backoff = Backoff::new(INTERVAL, MAX_BACKOFF);
    loop {
        let store = store.clone();
        let error = match run_blocking(move || leave_trial(&store)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };

        let delay = backoff.next_delay();
        tracing::warn!(error, "cannot encrypt the stored Secrets; retrying in {} s", delay.as_secs());
        idle(tokio::time::sleep(delay)).await;
    }
}

fn leave_trial(store: &Store) -> Result<(), husk_store::DiskError> {
    // The periodic verification repeats a failed update of the database.
    let _ = store.set_follow(Follow::Periodically);
    store.encrypt()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use husk_core::Instant;
    use husk_store::{Batch, Expect, ObjectKey};

    use super::*;
    use crate::state::boot::boot;

    #[tokio::test(start_paused = true)]
    async fn store_is_encrypted_only_after_the_trial() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("state.redb");
        let is_plain = || std::fs::read(&path).expect("a store").windows(7).any(|window| window == b"hunter2");
        let store = open(&path, Options::new(boot()), true).expect("opened").store;
        let batch = Batch::new().put(ObjectKey::new("secrets", "default", "db"), "u", "hunter2".into(), Expect::Absent);
        store.commit(Instant::ZERO, batch).expect("committed");
        drop(store);

        let store = open(&path, Options::new(boot()), true).expect("opened").store;
        let checks = AtomicU32::new(0);
        let is_on_trial = || {
            assert!(is_plain());
            checks.fetch_add(1, Ordering::Relaxed) < 3
        };
        complete(Arc::new(store), is_on_trial).await;
        assert_eq!((checks.into_inner(), is_plain()), (4, false));
    }

    #[cfg(feature = "cluster")]
    #[test]
    fn copies_of_secrets_and_tokens_are_encrypted() {
        use husk_cluster::CopyKind;

        for resource in CopyKind::Secret.resources().chain(CopyKind::Token.resources()) {
            assert!(husk_store::is_secret_resource(resource), "{resource}");
        }
    }
}
