//! Runs a connection and the handlers of its requests as one task.
//!
//! A short request then needs one turn of the scheduler, and its response one write.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::scheduler::is_slice_expired;

/// Number of times that a handler may continue while its output waits.
const MAX_HOLDS: usize = 2;

/// The states of [`Shared::gate`].
const OPEN: u8 = 0;
const CLOSED: u8 = 1;
const HAS_HELD_A_WRITE: u8 = 2;

type Handler = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The part of a connection's task that its service and its stream can reach.
#[derive(Default)]
pub(super) struct Shared {
    /// The handlers that the task has not polled yet.
    started: Mutex<Vec<Handler>>,
    gate: AtomicU8,
}

impl Shared {
    /// Adds a handler to the task. It must be called while the connection is being polled.
    pub(super) fn start(&self, handler: Handler) {
        self.started().push(handler);
    }

    fn started(&self) -> MutexGuard<'_, Vec<Handler>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The handlers of one connection. Several run if they continue after their responses.
#[derive(Default)]
pub(super) struct Handlers {
    pub(super) shared: Arc<Shared>,
    running: Vec<Handler>,
}

impl Handlers {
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

/// A stream that delays writes while a handler may be about to add to them.
pub(super) struct Gated<S> {
    pub(super) stream: S,
    pub(super) shared: Arc<Shared>,
}

impl<S> Gated<S> {
    /// No waker is needed for a held write, because [`Handlers::drive`] repeats it before it returns.
    fn holds_write(&self) -> bool {
        let is_closed = self.shared.gate.load(Ordering::Relaxed) != OPEN;
        if is_closed {
            self.shared.gate.store(HAS_HELD_A_WRITE, Ordering::Relaxed);
        }
        is_closed
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gated<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gated<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.holds_write() { Poll::Pending } else { Pin::new(&mut self.stream).poll_write_vectored(context, parts) }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
