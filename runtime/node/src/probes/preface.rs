//! Detection of the HTTP/2 server preface, a `SETTINGS` frame. A gRPC client counts as connected only after receiving
//! it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Offset of the type in a frame header. The first frame must have the type `SETTINGS`.
const TYPE_OFFSET: usize = 3;
const SETTINGS: u8 = 4;

/// Records whether the server's preface has been received.
#[derive(Debug, Default)]
pub(super) struct Preface(AtomicBool);

impl Preface {
    /// Returns whether the preface has been received.
    pub(super) fn was_received(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A stream wrapper that watches for the server's preface.
pub(super) struct PrefaceDetector<S> {
    stream: S,
    bytes_read: usize,
    preface: Arc<Preface>,
}

impl<S> PrefaceDetector<S> {
    pub(super) fn new(stream: S, preface: Arc<Preface>) -> Self {
        Self { stream, bytes_read: 0, preface }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PrefaceDetector<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let new = &buffer.filled()[before..];
        let kind = TYPE_OFFSET.checked_sub(self.bytes_read).and_then(|at| new.get(at));
        if kind == Some(&SETTINGS) {
            self.preface.0.store(true, Ordering::Relaxed);
        }
        self.bytes_read += new.len();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PrefaceDetector<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
