//! A connection that keeps its place among the authorized ones until the peer has closed it too, and that does not
//! outlive its server.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use husk_apiserver::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::socket::Stream;

/// Maximum time to wait for the peer to close the connection.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Holds a permit from the first authorized request of a connection.
pub(super) type Slot = Arc<OnceLock<OwnedSemaphorePermit>>;

/// A stream that, if its slot is filled, is shut down and read to its end after being dropped.
///
/// Closing a TCP connection or an HTTP/2 stream on which the peer still sends causes a reset, which discards the
/// output that is in transit.
pub(super) struct Lingering {
    stream: Box<dyn Stream>,
    slot: Slot,
    /// Resolves when the server has stopped, and is `None` afterwards.
    stopped: Option<BoxFuture<()>>,
}

impl Lingering {
    /// Wraps a stream, whose reads and writes fail once the channel `server` is closed.
    pub(super) fn new(stream: Box<dyn Stream>, slot: Slot, mut server: watch::Receiver<()>) -> Self {
        Self { stream, slot, stopped: Some(Box::pin(async move { while server.changed().await.is_ok() {} })) }
    }

    fn check_server(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.stopped.take_if(|stopped| stopped.as_mut().poll(cx).is_ready());
        self.stopped.as_ref().map(drop).ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let (Some(_), Ok(runtime)) = (self.slot.get(), Handle::try_current()) else { return };
        let (mut stream, slot) = (std::mem::replace(&mut self.stream, Box::new(tokio::io::empty())), self.slot.clone());
        runtime.spawn(async move {
            let close = async {
                // The stream may already be shut down.
                let _ = stream.shutdown().await;
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
            };
            let _ = tokio::time::timeout(TIMEOUT, close).await;
            drop(slot);
        });
    }
}

impl AsyncRead for Lingering {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_server(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Lingering {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_server(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
