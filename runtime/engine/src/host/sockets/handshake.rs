//! A connection attempt to a TLS destination. For the guest, `connect` lasts until the handshake has ended.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use crate::host::net::tls::Session;

/// A handshake in progress. Dropping it closes the connection.
pub(super) struct Handshake {
    task: AbortOnDropJoinHandle<io::Result<Session>>,
    result: Option<io::Result<Session>>,
    pub(super) local: SocketAddr,
    /// The address that the guest connects to.
    pub(super) remote: SocketAddr,
}

impl Handshake {
    pub(super) fn new(task: AbortOnDropJoinHandle<io::Result<Session>>, local: SocketAddr, remote: SocketAddr) -> Self {
        Self { task, result: None, local, remote }
    }

    pub(super) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.result.is_none() {
            // The inner handle does not panic if the engine has shut down.
            let joined = ready!(Pin::new(&mut *self.task).poll(context));
            self.result = Some(joined.unwrap_or_else(|error| Err(error.into())));
        }
        Poll::Ready(())
    }

    /// Returns the result if there is one. The handshake must not be polled after that.
    pub(super) fn take_result(&mut self) -> Option<io::Result<Session>> {
        let _ = self.poll_ready(&mut Context::from_waker(Waker::noop()));
        self.result.take()
    }
}
