//! Port forwarding over SPDY. For each connection, the client opens an error stream and a data stream with the same
//! request ID.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use husk_spdy::{NewStream, SendStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::relay::{Downstream, relay};
use super::target::PodTarget;
use super::{CONNECTIONS, MAX_CONNECTIONS, MAX_SESSION_CONNECTIONS, Permit, parse_port, reserve};

/// Timeout for the second stream of a pair, as in the kubelet.
const PAIRING_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves a session until the client disconnects.
pub(super) async fn serve(
    reader: &mut (dyn AsyncRead + Send + Unpin),
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    target: Arc<PodTarget>,
) {
    let (sender, streams) = mpsc::channel(1);
    let mut connections = JoinSet::new();
    let start = |pair| {
        while connections.try_join_next().is_some() {}
        connections.spawn(forward(pair, target.clone()));
    };
    let session = husk_spdy::serve(reader, writer, 2 * MAX_SESSION_CONNECTIONS, sender);
    if let (Err(error), ()) = tokio::join!(session, pair_streams(streams, start)) {
        tracing::debug!(%error, "port-forward session ended with an error");
    }
    // Each connection ends after it has written its queued data to the pod.
    while connections.join_next().await.is_some() {}
}

/// The streams of one connection.
struct Pair {
    error: SendStream,
    data: DataStream,
    permit: Permit,
}

struct DataStream {
    port: u16,
    sender: SendStream,
    receiver: mpsc::Receiver<Bytes>,
}

/// A connection of which only one stream has arrived.
struct PartialPair {
    error: Option<SendStream>,
    data: Option<DataStream>,
    permit: Permit,
    deadline: Instant,
}

/// Accepts streams until the session ends, and calls `start` for each complete pair.
async fn pair_streams(mut streams: mpsc::Receiver<NewStream>, mut start: impl FnMut(Pair)) {
    let mut partial = HashMap::<String, PartialPair>::new();
    loop {
        let deadline = partial.values().map(|pair| pair.deadline).min();
        tokio::select! {
            stream = streams.recv() => match stream.map(|stream| add_stream(&mut partial, stream)) {
                Some(Ok(Some(pair))) => start(pair),
                Some(Ok(None)) => {}
                Some(Err(reason)) => tracing::debug!(reason, "refused a port-forward stream"),
                None => return,
            },
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                // Dropping a stream resets it.
                partial.retain(|_, pair| Some(pair.deadline) > deadline);
            }
        }
    }
}

/// Accepts a stream and returns its pair if that is now complete, or refuses the stream and returns the reason.
fn add_stream(partial: &mut HashMap<String, PartialPair>, stream: NewStream) -> Result<Option<Pair>, String> {
    let header = |name: &str| stream.headers().get(name).ok_or_else(|| format!("{name:?} header is required"));
    let port = parse_port(header("port")?)?;
    let is_data = match header("streamType")? {
        "data" => true,
        "error" => false,
        other => return Err(format!("invalid stream type {other:?}")),
    };
    // Like the kubelet, assume that a client without request IDs opens the data stream directly after the error stream.
    let error_stream_id = if is_data { stream.id().wrapping_sub(2) } else { stream.id() };
    let request_id = header("requestID").map_or_else(|_| error_stream_id.to_string(), str::to_owned);
    if partial.get(&request_id).is_some_and(|pair| pair.data.is_some() == is_data) {
        return Err(format!("request {request_id:?} has two streams of the same type"));
    }
    let mut pair = match partial.remove(&request_id) {
        Some(pair) => pair,
        None => {
            let permit = reserve(&CONNECTIONS, 1, MAX_CONNECTIONS, "connections").map_err(|error| error.message)?;
            PartialPair { error: None, data: None, permit, deadline: Instant::now() + PAIRING_TIMEOUT }
        }
    };
    let (sender, receiver) = stream.accept();
    if is_data {
        pair.data = Some(DataStream { port, sender, receiver });
    } else {
        pair.error = Some(sender);
    }
    match pair {
        PartialPair { error: Some(error), data: Some(data), permit, .. } => Ok(Some(Pair { error, data, permit })),
        pair => {
            partial.insert(request_id, pair);
            Ok(None)
        }
    }
}

async fn forward(pair: Pair, target: Arc<PodTarget>) {
    let Pair { error, data: DataStream { port, sender, receiver }, permit: _permit } = pair;
    let client = Client { data: sender, error };
    match target.connect(port).await {
        Ok(mut socket) => {
            // kubectl ends the whole session when it receives an error message. A connection that breaks is therefore
            // only reset, which happens when `client` is dropped.
            if let Err(error) = relay(socket.split(), receiver, &client).await {
                tracing::debug!(port, %error, "forwarded connection failed");
            }
            client.error.finish();
        }
        Err(cause) => {
            drop(receiver);
            // The client may already be gone.
            let _ = client.error.send(target.error_message(port, cause)).await;
            client.finish();
        }
    }
}

struct Client {
    data: SendStream,
    error: SendStream,
}

impl Downstream for Client {
    async fn send(&self, data: Bytes) {
        let _ = self.data.send(data).await;
    }

    fn finish(&self) {
        self.data.finish();
        // kubectl closes its local socket only after the error stream has ended.
        self.error.finish();
    }

    async fn closed(&self) {
        self.data.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use husk_spdy::{Decoder, Encoder, Frame, Headers, ResetStatus};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unpaired_stream_is_reset_after_timeout() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let ((mut reader, mut writer), (sender, streams)) = (tokio::io::split(server), mpsc::channel(1));
        let headers = Headers::from_iter([("streamtype", "error"), ("port", "80"), ("requestid", "0")]);
        let mut bytes = BytesMut::new();
        Encoder::default().encode(&Frame::SynStream { id: 1, headers, fin: true }, &mut bytes);
        let run_client = async {
            client.write_all_buf(&mut bytes).await.expect("a connection");
            tokio::time::sleep(2 * PAIRING_TIMEOUT).await;
            client.read_buf(&mut bytes).await.expect("a connection");
            drop(client);
        };
        let session = husk_spdy::serve(&mut reader, &mut writer, 2, sender);
        tokio::join!(session, pair_streams(streams, |_| panic!("no pair")), run_client).0.expect("no error");
        let mut decoder = Decoder::default();
        assert!(matches!(decoder.decode(&mut bytes), Ok(Some(Frame::SynReply { id: 1, .. }))));
        assert_eq!(decoder.decode(&mut bytes), Ok(Some(Frame::RstStream { id: 1, status: ResetStatus::CANCEL })));
    }
}
