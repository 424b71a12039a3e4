//! Replaces the network and the source of jitter on one thread, so that the client can run under a paused clock.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use husk_apiserver::BoxFuture;

use crate::transport::Transport;

thread_local! {
    static CURRENT: RefCell<Option<Arc<dyn Simulation>>> = const { RefCell::new(None) };
}

/// The network and the random numbers of the clients on a single-threaded runtime.
pub trait Simulation: Send + Sync {
    /// Opens a stream to the API server, in place of the name lookup and the TCP handshake.
    fn connect(self: Arc<Self>) -> BoxFuture<io::Result<Transport>>;

    /// Returns a uniformly distributed number.
    fn random(&self) -> u32;
}

/// Makes all clients on the current thread use `simulation`.
pub fn simulate(simulation: Arc<dyn Simulation>) {
    CURRENT.set(Some(simulation));
}

/// Returns the current thread's simulation. An agent has none.
pub(crate) fn current() -> Option<Arc<dyn Simulation>> {
    CURRENT.with_borrow(Clone::clone)
}
