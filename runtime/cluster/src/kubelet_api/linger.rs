//! A connection that stays open until the peer has closed it too, and that does not outlive its server.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use husk_apiserver::BoxFuture;
use husk_util::http_client::Stream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

/// Maximum time to wait for the peer to close the connection.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Holds a permit from the first authorized request of a connection.
pub(super) type Slot = Arc<OnceLock<OwnedSemaphorePermit>>;

/// A stream that is shut down and read to its end after being dropped.
///
/// Closing a TCP connection or an HTTP/2 stream on which the peer still sends causes a reset, which discards the
/// output that is in transit.
pub(super) struct Lingering {
    stream: Box<dyn Stream>,
    slot: Slot,
    /// Receives the stream if it is dropped with an empty slot.
    unauthorized: Option<oneshot::Sender<Box<dyn Stream>>>,
    /// Resolves when the server has stopped, and is `None` afterwards.
    stopped: Option<BoxFuture<()>>,
}

impl Lingering {
    /// Wraps a stream, whose reads and writes fail once the channel `server` is closed.
    ///
    /// A stream with a filled slot is closed by a task of its own, which holds the permit. Any other is closed by the
    /// returned future, so that it counts towards the limit for connections without an authorized request.
    pub(super) fn new(
        stream: Box<dyn Stream>,
        slot: Slot,
        mut server: watch::Receiver<()>,
    ) -> (Self, impl Future<Output = ()>) {
        let (sender, mut receiver) = oneshot::channel();
        let stopped = Box::pin(async move { while server.changed().await.is_ok() {} });
        let close_unauthorized = async move {
            if let Ok(stream) = receiver.try_recv() {
                close(stream).await;
            }
        };
        (Self { stream, slot, unauthorized: Some(sender), stopped: Some(stopped) }, close_unauthorized)
    }

    fn check_server(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.stopped.take_if(|stopped| stopped.as_mut().poll(cx).is_ready());
        self.stopped.as_ref().map(drop).ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let (stream, slot) = (std::mem::replace(&mut self.stream, Box::new(tokio::io::empty())), self.slot.clone());
        if let Some(unauthorized) = self.unauthorized.take_if(|_| slot.get().is_none()) {
            // Without a receiver, the connection has timed out or been displaced, and is closed at once.
            let _ = unauthorized.send(stream);
        } else if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                close(stream).await;
                drop(slot);
            });
        }
    }
}

/// Shuts a stream down and waits for the peer to close it.
async fn close(mut stream: Box<dyn Stream>) {
    let drain = async {
        // The stream may already be shut down.
        let _ = stream.shutdown().await;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(TIMEOUT, drain).await;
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
