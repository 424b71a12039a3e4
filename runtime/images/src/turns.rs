//! Concurrency control for pulls: one pull per image at a time, and at most the configured number in parallel.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Mutex as Turn, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::reference::Reference;
use crate::registry::{PullFailure, WhyNot};

/// Time for which an unreachable registry is assumed to stay unreachable. Meanwhile, an image that is already on the
/// node is used without contacting it.
const ABSENCE: Duration = Duration::from_secs(60);

/// Limit on the number of parallel pulls.
#[derive(Clone, Debug)]
pub(crate) struct Turns {
    most: Option<NonZeroU32>,
    free: Arc<Semaphore>,
}

/// One lock per image name that is being pulled.
#[derive(Debug, Default)]
pub(crate) struct Same(Mutex<BTreeMap<String, Weak<Turn<()>>>>);

/// Registries that were recently unreachable, with the time of the failure.
#[derive(Debug, Default)]
pub(crate) struct Absences(Mutex<BTreeMap<String, Instant>>);

impl Turns {
    /// Creates a limiter for the given number of parallel pulls, or an unlimited one for `None`.
    pub(crate) fn new(most: Option<NonZeroU32>) -> Self {
        let permits = most.map_or(Semaphore::MAX_PERMITS, |most| most.get() as usize);
        Self { most, free: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))) }
    }

    /// Returns a limiter with the given limit. It shares this one's permits if the limit is unchanged.
    pub(crate) fn or_other(&self, most: Option<NonZeroU32>) -> Self {
        if self.most == most { self.clone() } else { Self::new(most) }
    }

    /// Waits for a permit.
    pub(crate) async fn take(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        self.free.clone().acquire_owned().await.ok()
    }
}

impl Same {
    /// Waits until no other task is pulling the image.
    pub(crate) async fn take(&self, image: &Reference) -> OwnedMutexGuard<()> {
        let turn = {
            let mut wanted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            wanted.retain(|_, turn| turn.strong_count() > 0);
            let known = wanted.get(&image.to_string()).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let turn = Arc::new(Turn::new(()));
                wanted.insert(image.to_string(), Arc::downgrade(&turn));
                turn
            })
        };
        turn.lock_owned().await
    }
}

impl Absences {
    /// Records the outcome of a request to a registry.
    pub(crate) fn note(&self, registry: &str, failure: Option<&PullFailure>) {
        let mut absences = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            Some(failure) if failure.why == WhyNot::Away => absences.insert(registry.to_owned(), Instant::now()),
            _ => absences.remove(registry),
        };
        absences.retain(|_, since| since.elapsed() < ABSENCE);
    }

    /// Returns whether the registry was recently unreachable.
    pub(crate) fn is_away(&self, registry: &str) -> bool {
        let absences = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        absences.get(registry).is_some_and(|since| since.elapsed() < ABSENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Reference {
        text.parse().expect("a name")
    }

    #[tokio::test]
    async fn pulls_are_serialized_per_image_and_limited() {
        let same = Arc::new(Same::default());
        let first = same.take(&name("a.b/c:1")).await;
        let _other = same.take(&name("a.b/c:2")).await;
        let waiting = {
            let same = same.clone();
            tokio::spawn(async move { same.take(&name("a.b/c:1")).await })
        };
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        drop(waiting.await.expect("the task finishes"));

        let turns = Turns::new(NonZeroU32::new(2));
        let [first, _second] = [turns.take().await, turns.take().await];
        let waiting = {
            let turns = turns.or_other(NonZeroU32::new(2));
            tokio::spawn(async move { turns.take().await })
        };
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        assert!(waiting.await.expect("the task finishes").is_some());
        assert!(turns.or_other(None).take().await.is_some(), "a new limit has its own permits");
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_registry_is_retried_after_backoff() {
        let absences = Absences::default();
        let failure = |why| PullFailure::new(why, "x");
        assert!(!absences.is_away("a.b"));
        absences.note("a.b", Some(&failure(WhyNot::Away)));
        assert!(absences.is_away("a.b") && !absences.is_away("c.d"));
        tokio::time::advance(ABSENCE).await;
        assert!(!absences.is_away("a.b"));
        for answer in [None, Some(failure(WhyNot::Denied))] {
            absences.note("a.b", Some(&failure(WhyNot::Away)));
            absences.note("a.b", answer.as_ref());
            assert!(!absences.is_away("a.b"));
        }
    }
}
