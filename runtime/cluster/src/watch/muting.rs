//! Leaves one name out of a watch for a short time.
//!
//! The deletion of a pod brings the whole pod back twice through the watch, although the node has requested it. A field
//! selector suppresses these events. Afterwards, a list of that name shows whether anything else was suppressed.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Duration of the watch without the name, and so the longest delay for a new object of that name.
pub(super) const MUTED_DURATION: Duration = Duration::from_secs(35);
/// Time in which a watcher accepts a request, unless it is busy or has muted another name.
const ACCEPT_TIMEOUT: Duration = Duration::from_millis(200);

/// Passes requests to a watcher that has a field selector.
#[derive(Clone, Default)]
pub(crate) struct Muter(watch::Sender<Option<String>>);

/// The state of a muted name.
pub(super) enum Muted {
    /// The next watch leaves it out.
    Requested(String),
    /// A watch has left it out, so it must be listed before the next.
    Unchecked(String),
}

impl Muter {
    /// Tries to mute a name in all namespaces. The caller must learn of the object's removal by itself.
    pub(crate) async fn mute(&self, name: &str) {
        self.0.send_replace(Some(name.to_owned()));
        drop(timeout(ACCEPT_TIMEOUT, self.0.subscribe().wait_for(Option::is_none)).await);
        self.0.send_replace(None);
    }

    /// Waits for a request. Returns `None` if it was withdrawn. It is cancel-safe.
    pub(super) async fn accept(&self) -> Option<String> {
        drop(self.0.subscribe().wait_for(Option::is_some).await);
        self.0.send_replace(None)
    }
}
