//! Concurrency control for pulls: one pull per image at a time, at most the configured number in parallel, and a
//! back-off for unreachable and rate-limited registries.

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use husk_util::SmallMap;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::reference::Reference;
use crate::registry::{Failure, PullErrorKind, PullFailure, Retry};

/// Time for which an unreachable registry is assumed to stay unreachable. Meanwhile, an image that is already on the
/// node is used without contacting it.
const BACKOFF: Duration = Duration::from_secs(60);
/// Time without a pull after which an unusable image is forgotten.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Limit on the number of parallel pulls.
#[derive(Clone, Debug)]
pub(crate) struct PullLimiter {
    limit: Option<NonZeroU32>,
    permits: Arc<Semaphore>,
}

/// One lock per image name that is being pulled.
#[derive(Debug, Default)]
pub(crate) struct ImageLocks(Mutex<SmallMap<String, Weak<AsyncMutex<()>>>>);

/// Registries that were recently unreachable, with the time of the failure.
#[derive(Debug, Default)]
pub(crate) struct RegistryBackoff(Mutex<SmallMap<String, Instant>>);

/// A registry and the user names that a pull presents to it.
type Account = (String, Vec<String>);

/// The failures that came with `Retry-After`, each with the time until which it applies.
#[derive(Debug, Default)]
pub(crate) struct RateLimits(Mutex<SmallMap<Account, (Instant, String)>>);

/// The latest unusable download of each image name. It is not unpacked again while the name refers to it.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<SmallMap<String, (Instant, Failure)>>);

impl Refusals {
    pub(crate) fn record(&self, image: &Reference, failure: &Failure) {
        if failure.unusable.is_some() {
            let mut refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            refusals.insert(image.to_string(), (Instant::now(), failure.clone()));
        }
    }

    /// Returns the failure for a name, and keeps it for another [`REFUSAL_LIFETIME`].
    pub(crate) fn get(&self, image: &Reference) -> Option<Failure> {
        let mut refusals = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        refusals.retain(|_, (used, _)| used.elapsed() < REFUSAL_LIFETIME);

        let (used, failure) = refusals.get_mut(&image.to_string())?;
        *used = Instant::now();
        Some(failure.clone())
    }
}

impl PullLimiter {
    /// Creates a limiter for the given number of parallel pulls, or an unlimited one for `None`.
    pub(crate) fn new(limit: Option<NonZeroU32>) -> Self {
        let permits = limit.map_or(Semaphore::MAX_PERMITS, |limit| limit.get() as usize);
        Self { limit, permits: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))) }
    }

    /// Returns a limiter with the given limit. It shares this one's permits if the limit is unchanged.
    pub(crate) fn with_limit(&self, limit: Option<NonZeroU32>) -> Self {
        if self.limit == limit { self.clone() } else { Self::new(limit) }
    }

    /// Waits for a permit.
    pub(crate) async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        self.permits.clone().acquire_owned().await.ok()
    }
}

impl ImageLocks {
    /// Waits until no other task is pulling the image.
    pub(crate) async fn acquire(&self, image: &(dyn std::fmt::Display + Sync)) -> OwnedMutexGuard<()> {
        let image_lock = {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, image_lock| image_lock.strong_count() > 0);
            let existing = locks.get(&image.to_string()).and_then(Weak::upgrade);
            existing.unwrap_or_else(|| {
                let image_lock = Arc::new(AsyncMutex::new(()));
                locks.insert(image.to_string(), Arc::downgrade(&image_lock));
                image_lock
            })
        };
        image_lock.lock_owned().await
    }
}

impl RegistryBackoff {
    /// Records the outcome of a request to a registry.
    pub(crate) fn record(&self, registry: &str, failure: Option<&PullFailure>) {
        let mut backoff = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match failure {
            Some(failure) if failure.why == PullErrorKind::Away => backoff.insert(registry.to_owned(), Instant::now()),
            _ => backoff.remove(registry),
        };
        backoff.retain(|_, since| since.elapsed() < BACKOFF);
    }

    /// Returns whether the registry was recently unreachable.
    pub(crate) fn is_unreachable(&self, registry: &str) -> bool {
        let backoff = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        backoff.get(registry).is_some_and(|since| since.elapsed() < BACKOFF)
    }
}

impl RateLimits {
    /// Records a failure if the registry asked for a delay.
    pub(crate) fn record(&self, account: Account, failure: &Failure) {
        if let Some(Retry::After(delay)) = failure.retry {
            let mut limits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            limits.insert(account, (Instant::now() + delay, failure.reported.message.clone()));
        }
    }

    /// Returns the recorded failure again until its delay has passed.
    pub(crate) fn check(&self, account: &Account) -> Result<(), PullFailure> {
        let mut limits = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        limits.retain(|_, (until, _)| Instant::now() < *until);
        limits.get(account).map_or(Ok(()), |(_, message)| Err(PullFailure::new(PullErrorKind::Away, message)))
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
        let locks = Arc::new(ImageLocks::default());
        let first = locks.acquire(&name("a.b/c:1")).await;
        let _other = locks.acquire(&name("a.b/c:2")).await;
        let waiting = {
            let locks = locks.clone();
            tokio::spawn(async move { locks.acquire(&name("a.b/c:1")).await })
        };
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        drop(waiting.await.expect("the task finishes"));

        let limiter = PullLimiter::new(NonZeroU32::new(2));
        let [first, _second] = [limiter.acquire().await, limiter.acquire().await];
        let waiting = {
            let limiter = limiter.with_limit(NonZeroU32::new(2));
            tokio::spawn(async move { limiter.acquire().await })
        };
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(first);
        assert!(waiting.await.expect("the task finishes").is_some());
        assert!(limiter.with_limit(None).acquire().await.is_some(), "a new limit has its own permits");
    }

    #[tokio::test(start_paused = true)]
    async fn rate_limit_expires_and_is_per_user() {
        let (limits, delay) = (RateLimits::default(), Duration::from_secs(600));
        let [anonymous, user] = [vec![], vec!["ada".to_owned()]].map(|users| ("a.b".to_owned(), users));
        limits.record(anonymous.clone(), &Failure::new(PullErrorKind::Away, "x").with_retry(Retry::After(delay)));
        assert!(limits.check(&anonymous).is_err() && limits.check(&user).is_ok());
        tokio::time::advance(delay).await;
        assert!(limits.check(&anonymous).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_registry_is_retried_after_backoff() {
        let backoff = RegistryBackoff::default();
        let failure = |why| PullFailure::new(why, "x");
        assert!(!backoff.is_unreachable("a.b"));
        backoff.record("a.b", Some(&failure(PullErrorKind::Away)));
        assert!(backoff.is_unreachable("a.b") && !backoff.is_unreachable("c.d"));
        tokio::time::advance(BACKOFF).await;
        assert!(!backoff.is_unreachable("a.b"));
        for answer in [None, Some(failure(PullErrorKind::Denied))] {
            backoff.record("a.b", Some(&failure(PullErrorKind::Away)));
            backoff.record("a.b", answer.as_ref());
            assert!(!backoff.is_unreachable("a.b"));
        }
    }
}
