//! Sharing of equal values, such as the specs of replicas.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Maximum number of values with which a new one is compared. Replicas start together, so a few suffice.
const MAX_RECENT: usize = 32;

/// Shares one copy among equal values. It remembers the most recently requested ones, and keeps none alive.
#[derive(Debug)]
pub struct Interner<T>(Mutex<Vec<Weak<T>>>);

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone + PartialEq> Interner<T> {
    /// Returns the shared copy of a value. A new one is a clone, and therefore has no spare capacity.
    pub fn share(&self, value: &T) -> Arc<T> {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = recent.iter().filter_map(Weak::upgrade).find(|known| **known == *value);
        let shared = known.unwrap_or_else(|| Arc::new(value.clone()));

        recent.retain(|other| other.strong_count() > 0 && other.as_ptr() != Arc::as_ptr(&shared));
        recent.truncate(MAX_RECENT - 1);
        recent.insert(0, Arc::downgrade(&shared));
        shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_in_use_stays_shared_among_many_others() {
        let interner = Interner::default();
        let first = interner.share(&0);
        let mut others = Vec::new();

        for value in 1..100 {
            others.push(interner.share(&value));
            assert!(Arc::ptr_eq(&interner.share(&0), &first));
        }
        assert!(others.iter().map(|other| **other).eq(1..100));
        assert_eq!(Arc::strong_count(&first), 1);
        assert_eq!(interner.0.lock().expect("not poisoned").len(), MAX_RECENT);
    }
}
