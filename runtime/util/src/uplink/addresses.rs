//! The addresses of a cluster's servers, and the order in which to try them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of failures that are remembered.
const MAX_FAILURES: usize = 64;

/// The further URLs of the API server, and the addresses that have failed. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct AddressBook(Arc<Mutex<Entries>>);

#[derive(Debug, Default)]
struct Entries {
    servers: Vec<String>,
    fallbacks: Vec<String>,
    /// URLs and socket addresses, the latest failure last.
    failures: Vec<String>,
}

impl AddressBook {
    /// Sets the URLs that are tried before that of the kubeconfig, and forgets all failures. Returns whether the URLs
    /// have changed.
    pub fn set_servers(&self, servers: Vec<String>) -> bool {
        let mut entries = self.entries();
        entries.failures.clear();
        std::mem::replace(&mut entries.servers, servers) != entries.servers
    }

    /// Returns the URLs that are tried before that of the kubeconfig.
    pub fn servers(&self) -> Vec<String> {
        self.entries().servers.clone()
    }

    /// Sets the URLs that are tried after that of the kubeconfig.
    pub fn set_fallbacks(&self, fallbacks: Vec<String>) {
        self.entries().fallbacks = fallbacks;
    }

    /// Returns the URLs that are tried after that of the kubeconfig.
    pub fn fallbacks(&self) -> Vec<String> {
        self.entries().fallbacks.clone()
    }

    /// Makes a URL or a socket address the last one to be tried.
    pub fn record_failure(&self, address: &str) {
        let mut entries = self.entries();
        entries.failures.retain(|known| known != address);
        entries.failures.push(address.to_owned());

        if entries.failures.len() > MAX_FAILURES {
            entries.failures.remove(0);
        }
    }

    /// Returns a URL or a socket address to its usual place.
    pub fn forget_failure(&self, address: &str) {
        self.entries().failures.retain(|known| known != address);
    }

    /// Removes and returns the first candidate without a failure, or else the one whose failure is the oldest.
    pub fn take_next<T: ToString>(&self, candidates: &mut Vec<T>) -> Option<T> {
        let best = (0..candidates.len()).min_by_key(|index| self.rank(&candidates[*index].to_string()))?;
        Some(candidates.remove(best))
    }

    fn rank(&self, address: &str) -> Option<usize> {
        self.entries().failures.iter().position(|known| known == address)
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All books are equal, because a change of their entries is not a change of the credentials that hold them.
impl PartialEq for AddressBook {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for AddressBook {}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(book: &AddressBook) -> String {
        let mut candidates = vec!["a", "b", "c"];
        std::iter::from_fn(|| book.take_next(&mut candidates)).collect()
    }

    #[test]
    fn latest_failure_is_tried_last() {
        let book = AddressBook::default();
        book.record_failure("b");
        book.record_failure("a");
        assert_eq!(order(&book), "cba");

        book.forget_failure("a");
        assert_eq!(order(&book), "acb");

        assert!(book.set_servers(vec!["a".into()]));
        assert_eq!(order(&book), "abc");
    }
}
