//! Port forwarding over the WebSocket subprotocol `v4.channel.k8s.io`.
//!
//! A session has one connection for each requested port. The port at index `i` uses channel `2i` for data and channel
//! `2i + 1` for errors. The protocol cannot close a single channel, so it has no half-close. The server closes the
//! WebSocket when all connections have ended.

use std::sync::Arc;

use bytes::Bytes;
use husk_spdy::{MAX_CHUNK, STALL_TIMEOUT};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::relay::{DRAIN_TIMEOUT, Downstream, relay};
use super::target::PodTarget;
use crate::http::upgrade::Connection;
use crate::websocket::{self, Message, NORMAL_CLOSURE, Reader, Role, Writer};

/// Number of chunks queued for each pod connection, and for the client.
const QUEUE_LENGTH: usize = 2;

/// State of one connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Closed,
    /// The pod did not read within [`STALL_TIMEOUT`].
    Stalled,
}

/// The session's end of one connection.
struct Upstream {
    data: mpsc::Sender<Bytes>,
    state: watch::Sender<State>,
}

/// Serves a session until the client disconnects or all connections have ended.
pub(super) async fn serve(
    reader: ReadHalf<Connection>,
    writer: WriteHalf<Connection>,
    target: Arc<PodTarget>,
    ports: &[u16],
) {
    let (reader, writer) = (Reader::new(reader, Role::Server).await, Writer::new(writer, Role::Server).await);
    let ((output, messages), (pings, pongs)) = (mpsc::channel(QUEUE_LENGTH), mpsc::channel(1));
    let (mut connections, mut upstreams) = (JoinSet::new(), Vec::new());
    for (&port, channel) in ports.iter().zip((0..=u8::MAX).step_by(2)) {
        let ((data, input), state) = (mpsc::channel(QUEUE_LENGTH), watch::Sender::new(State::Open));
        let client = Client { channel, output: output.clone(), state: state.clone() };
        upstreams.push(Upstream { data, state });
        connections.spawn(forward(port, input, client, target.clone()));
    }
    drop(output);
    let mut receiving = std::pin::pin!(receive(reader, &upstreams, pings));
    let result = tokio::select! {
        result = &mut receiving => result,
        result = send(writer, ports, messages, pongs) => {
            // Closing a socket with unread input resets it, which could discard output that is still in flight.
            let _ = timeout(DRAIN_TIMEOUT, receiving).await;
            result
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "port-forward session ended with an error");
    }
    // Each connection ends after it has written its queued data to the pod.
    while connections.join_next().await.is_some() {}
}

async fn receive(
    mut reader: Reader<'_>,
    upstreams: &[Upstream],
    pings: mpsc::Sender<Bytes>,
) -> Result<(), websocket::Error> {
    loop {
        match reader.next().await? {
            Message::Data(message) => {
                if let Some((channel, data)) = message.split_first()
                    && channel.is_multiple_of(2)
                    && let Some(upstream) = upstreams.get(usize::from(channel / 2))
                {
                    upstream.deliver(data).await;
                }
            }
            // It is safe to drop a pong while another is queued.
            Message::Ping(data) => drop(pings.try_send(data)),
            Message::Close => return Ok(()),
        }
    }
}

impl Upstream {
    /// Queues data for the pod, or discards it if the connection has ended.
    async fn deliver(&self, data: &[u8]) {
        for chunk in data.chunks(MAX_CHUNK) {
            if *self.state.borrow() != State::Open {
                return;
            }
            // Copy, because a slice would keep the whole message allocated.
            if timeout(STALL_TIMEOUT, self.data.send(Bytes::copy_from_slice(chunk))).await.is_err() {
                self.state.send_replace(State::Stalled);
            }
        }
    }
}

async fn send(
    mut writer: Writer<'_>,
    ports: &[u16],
    mut messages: mpsc::Receiver<(u8, Bytes)>,
    mut pongs: mpsc::Receiver<Bytes>,
) -> Result<(), websocket::Error> {
    // The first message on each channel is its port.
    for (port, channel) in ports.iter().flat_map(|port| [port, port]).zip(0..=u8::MAX) {
        writer.channel(channel, &port.to_le_bytes()).await?;
    }
    loop {
        tokio::select! {
            message = messages.recv() => match message {
                Some((channel, data)) => writer.channel(channel, &data).await?,
                None => return writer.close(NORMAL_CLOSURE).await,
            },
            Some(ping) = pongs.recv() => writer.pong(&ping).await?,
        }
    }
}

async fn forward(port: u16, input: mpsc::Receiver<Bytes>, client: Client, target: Arc<PodTarget>) {
    let result = async {
        let mut socket = target.connect(port).await?;
        relay(socket.split(), input, &client).await.map_err(|error| error.to_string())?;
        if *client.state.borrow() == State::Stalled {
            return Err(format!("the pod read no data for {} seconds", STALL_TIMEOUT.as_secs()));
        }
        Ok(())
    };
    if let Err(cause) = result.await {
        // The client may already be gone.
        let _ = client.output.send((client.channel + 1, target.error_message(port, cause))).await;
    }
}

struct Client {
    /// Number of the data channel.
    channel: u8,
    output: mpsc::Sender<(u8, Bytes)>,
    state: watch::Sender<State>,
}

impl Downstream for Client {
    async fn send(&self, data: Bytes) {
        let _ = self.output.send((self.channel, data)).await;
    }

    fn finish(&self) {
        self.state.send_replace(State::Closed);
    }

    async fn closed(&self) {
        let mut state = self.state.subscribe();
        tokio::select! {
            _ = state.wait_for(|state| *state != State::Open) => {}
            () = self.output.closed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_queue_marks_the_connection_as_stalled() {
        let (data, queued) = mpsc::channel(QUEUE_LENGTH);
        let upstream = Upstream { data, state: watch::Sender::new(State::Open) };
        timeout(2 * STALL_TIMEOUT, upstream.deliver(&vec![0; 1 << 20])).await.expect("the rest is discarded");
        assert!(*upstream.state.borrow() == State::Stalled);
        assert_eq!(queued.len(), QUEUE_LENGTH);
    }
}
