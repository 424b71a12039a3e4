//! Copies the data of one forwarded connection between the client and the pod.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use husk_spdy::MAX_CHUNK;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// Idle timeout of a connection with one closed direction. kubectl sends the same frame for a half-close and for a
/// close, so a pod that ignores the end of its input would otherwise keep the connection open for ever.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for writing buffered data after its sender has gone.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The direction of a forwarded connection that leads to the client.
pub(super) trait Downstream: Sync {
    /// Sends data, and waits while the session's buffer is full. The data is discarded if the connection is closed.
    fn send(&self, data: Bytes) -> impl Future<Output = ()> + Send;

    /// Reports that the pod has closed its direction.
    fn finish(&self);

    /// Resolves when the connection is closed in both directions, or the session has ended.
    fn closed(&self) -> impl Future<Output = ()> + Send;
}

/// Copies data until both directions are closed. Returns an error if reading from the pod fails or times out.
pub(super) async fn relay(
    (from_pod, to_pod): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    input: mpsc::Receiver<Bytes>,
    client: &impl Downstream,
) -> io::Result<()> {
    let half_closed = watch::Sender::new(false);
    let upload = async {
        upload(input, to_pod, client, &half_closed).await;
        half_closed.send_replace(true);
        Ok(())
    };
    let download = async {
        tokio::select! {
            result = download(from_pod, client, &half_closed) => result?,
            () = client.closed() => {}
        }
        half_closed.send_replace(true);
        Ok(())
    };
    tokio::try_join!(upload, download).map(drop)
}

async fn upload(
    mut input: mpsc::Receiver<Bytes>,
    mut pod: impl AsyncWrite + Unpin,
    client: &impl Downstream,
    half_closed: &watch::Sender<bool>,
) {
    loop {
        let data = tokio::select! {
            // Deliver the data that the client sent before it closed the connection.
            biased;
            data = input.recv() => data,
            () = client.closed() => None,
            () = idle(half_closed) => None,
        };
        let Some(data) = data else { break };
        tokio::select! {
            // A pod may respond and close without reading the whole request, so the other direction continues.
            written = pod.write_all(&data) => if written.is_err() {
                return;
            },
            () = async { client.closed().await; sleep(DRAIN_TIMEOUT).await } => return,
        }
    }
    // The pod may already have closed the connection.
    let _ = pod.shutdown().await;
}

async fn download(
    mut pod: impl AsyncRead + Unpin,
    client: &impl Downstream,
    half_closed: &watch::Sender<bool>,
) -> io::Result<()> {
    loop {
        let mut data = Vec::with_capacity(MAX_CHUNK);
        let length = tokio::select! {
            length = pod.read_buf(&mut data) => length?,
            () = idle(half_closed) => return Err(io::ErrorKind::TimedOut.into()),
        };
        if length == 0 {
            client.finish();
            return Ok(());
        }
        client.send(data.into()).await;
    }
}

/// Resolves [`HALF_CLOSED_TIMEOUT`] after the call or after the other direction has closed, whichever is later.
async fn idle(half_closed: &watch::Sender<bool>) {
    // This cannot fail while the sender is borrowed.
    let _ = half_closed.subscribe().wait_for(|is_closed| *is_closed).await;
    sleep(HALF_CLOSED_TIMEOUT).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::{duplex, split};
    use tokio::time::timeout;

    use super::*;

    /// A client that discards data.
    struct Client {
        is_closed: bool,
    }

    impl Downstream for Client {
        async fn send(&self, _: Bytes) {}

        fn finish(&self) {}

        async fn closed(&self) {
            if !self.is_closed {
                std::future::pending().await
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_half_closed_connections_time_out() {
        let ((socket, _pod), (sender, input)) = (duplex(1), mpsc::channel(1));
        let mut relay = std::pin::pin!(relay(split(socket), input, &Client { is_closed: false }));
        assert!(timeout(10 * HALF_CLOSED_TIMEOUT, &mut relay).await.is_err());
        drop(sender);
        let result = timeout(2 * HALF_CLOSED_TIMEOUT, relay).await.expect("the relay ends");
        assert_eq!(result.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
    }

    #[tokio::test(start_paused = true)]
    async fn queued_data_is_drained_until_the_pod_blocks() {
        let ((socket, mut pod), (sender, input)) = (duplex(4), mpsc::channel(2));
        for data in ["ab", "cdef"] {
            sender.send(data.into()).await.expect("an open queue");
        }
        let relay = relay(split(socket), input, &Client { is_closed: true });
        timeout(2 * DRAIN_TIMEOUT, relay).await.expect("the relay ends").expect("no error");
        let mut received = String::new();
        pod.read_to_string(&mut received).await.expect("text");
        assert_eq!(received, "abcd");
    }
}
