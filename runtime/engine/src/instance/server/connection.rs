//! Runs a connection and the handlers of its requests as one task.
//!
//! A short request then needs one turn of the scheduler, and its response one write.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::host::http::io::Metered;
use crate::limits::scheduler::is_slice_expired;

/// Number of times that a handler may continue while its output waits.
const MAX_HOLDS: usize = 2;
/// Interval at which a running handler checks whether its client has closed the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The states of [`Shared::gate`].
const OPEN: u8 = 0;
const CLOSED: u8 = 1;
const HAS_HELD_A_WRITE: u8 = 2;

type Handler = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The part of a connection's task that its service and its stream can reach.
pub(super) struct Shared {
    /// Whether the client is on the node, and can thus be a probe.
    pub(super) is_from_node: bool,
    socket: Weak<Mutex<Socket>>,
    /// The handlers that the task has not polled yet.
    started: Mutex<Vec<Handler>>,
    gate: AtomicU8,
}

struct Socket {
    stream: Metered,
    output: Output,
}

/// The writes to a socket since the last check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Idle,
    Sent,
    /// A write waits for the client, which the socket's own timeout limits.
    Blocked,
}

impl Socket {
    /// Returns whether the client has closed its side, and has been sent nothing since the last call.
    fn seems_abandoned(&mut self) -> bool {
        let output = self.output;
        if output == Output::Sent {
            self.output = Output::Idle;
        }
        output == Output::Idle && self.stream.has_peer_closed()
    }
}

impl Shared {
    /// Waits until the client has closed its side of the connection, and has then been sent nothing for `limit`.
    ///
    /// Only a write reveals whether such a client has gone or still waits for its response.
    pub(super) async fn wait_until_abandoned(&self, limit: Duration) {
        let mut abandoned_for = Duration::ZERO;
        while abandoned_for <= limit {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let seems_abandoned = self.socket.upgrade().is_none_or(|socket| lock(&socket).seems_abandoned());
            abandoned_for = if seems_abandoned { abandoned_for + CHECK_INTERVAL } else { Duration::ZERO };
        }
    }

    /// Adds a handler to the task. It must be called while the connection is being polled.
    pub(super) fn start(&self, handler: Handler) {
        self.started().push(handler);
    }

    fn started(&self) -> MutexGuard<'_, Vec<Handler>> {
        lock(&self.started)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The handlers of one connection. Several run if they continue after their responses.
pub(super) struct Handlers {
    pub(super) shared: Arc<Shared>,
    running: Vec<Handler>,
}

impl Handlers {
    /// Returns the handlers of a new connection, and the stream from which its requests are read.
    pub(super) fn new(stream: Metered, is_from_node: bool) -> (Self, Gated) {
        let socket = Arc::new(Mutex::new(Socket { stream, output: Output::Idle }));
        let shared = Arc::new(Shared {
            is_from_node,
            socket: Arc::downgrade(&socket),
            started: Mutex::default(),
            gate: AtomicU8::new(OPEN),
        });
        (Self { shared: shared.clone(), running: Vec::new() }, Gated { socket, shared })
    }

    /// Runs the connection to its end, and the handlers beside it.
    pub(super) async fn drive<F: Future>(&mut self, mut connection: Pin<&mut F>) -> F::Output {
        poll_fn(|context| self.poll_with(connection.as_mut(), context)).await
    }

    /// Runs the handlers that outlive the connection.
    pub(super) async fn finish(mut self) {
        poll_fn(|context| self.poll(context)).await;
    }

    fn poll_with<F: Future>(&mut self, mut connection: Pin<&mut F>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut holds = 0;
        loop {
            let may_hold = self.poll(context).is_pending() && holds < MAX_HOLDS && !is_slice_expired();
            self.shared.gate.store(if may_hold { CLOSED } else { OPEN }, Ordering::Relaxed);

            let result = connection.as_mut().poll(context);
            let has_held = self.shared.gate.swap(OPEN, Ordering::Relaxed) == HAS_HELD_A_WRITE;
            if result.is_ready() || !has_held && self.shared.started().is_empty() {
                return result;
            }

            holds += usize::from(has_held);
            if !has_held && is_slice_expired() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.running.append(&mut self.shared.started());
        self.running.retain_mut(|handler| handler.as_mut().poll(context).is_pending());
        if self.running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Handlers {
    fn drop(&mut self) {
        // A handler refers to `shared`, so one that was never polled would keep itself and its server alive.
        self.shared.started().clear();
    }
}

/// A stream that delays writes while a handler may be about to add to them.
pub(super) struct Gated {
    socket: Arc<Mutex<Socket>>,
    shared: Arc<Shared>,
}

impl Gated {
    /// No waker is needed for a held write, because [`Handlers::drive`] repeats it before it returns.
    fn holds_write(&self) -> bool {
        let is_closed = self.shared.gate.load(Ordering::Relaxed) != OPEN;
        if is_closed {
            self.shared.gate.store(HAS_HELD_A_WRITE, Ordering::Relaxed);
        }
        is_closed
    }
}

impl AsyncRead for Gated {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.socket).stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Gated {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.holds_write() {
            return Poll::Pending;
        }

        let mut socket = lock(&self.socket);
        let result = Pin::new(&mut socket.stream).poll_write_vectored(context, parts);
        socket.output = if result.is_ready() { Output::Sent } else { Output::Blocked };
        result
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A TCP stream has no buffer of its own.
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.socket).stream).poll_shutdown(context)
    }
}
