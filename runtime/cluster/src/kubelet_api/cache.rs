//! A small cache for the results of reviews.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ring::digest::{SHA256, digest};
use serde_json::Value;
use tokio::time::Instant;

/// Maximum number of entries. The oldest makes room for a new one.
const MAX_ENTRIES: usize = 128;

/// Results by the SHA-256 digest of their request, so that the cache holds no tokens.
#[derive(Default)]
pub(super) struct Cache(Mutex<VecDeque<Entry>>);

struct Entry {
    key: Vec<u8>,
    expires: Instant,
    result: Value,
}

impl Cache {
    /// Returns the result for a request, unless it has expired.
    pub(super) fn get(&self, request: &str) -> Option<Value> {
        let (key, now) = (digest(&SHA256, request.as_bytes()), Instant::now());
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().find(|entry| entry.key == key.as_ref() && entry.expires > now).map(|entry| entry.result.clone())
    }

    pub(super) fn insert(&self, request: &str, result: Value, lifetime: Duration) {
        let (key, now) = (digest(&SHA256, request.as_bytes()).as_ref().to_vec(), Instant::now());
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.key != key && entry.expires > now);
        if entries.len() >= MAX_ENTRIES {
            entries.pop_front();
        }
        entries.push_back(Entry { key, expires: now + lifetime, result });
    }
}
