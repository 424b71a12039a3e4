//! Carries a SPDY session in binary WebSocket messages. Message boundaries have no meaning.

use std::sync::Arc;

use bytes::Bytes;
use husk_spdy::MAX_CHUNK;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex};
use tokio::sync::mpsc;

use super::relay::DRAIN_TIMEOUT;
use super::spdy;
use super::target::PodTarget;
use crate::http::upgrade::Connection;
use crate::websocket::{self, Message, NORMAL_CLOSURE, Reader, Role, Writer};

/// Size of the buffer between the WebSocket and the SPDY session, in each direction.
const BUFFER: usize = 2 * MAX_CHUNK;

/// Serves a session until the client disconnects.
pub(super) async fn serve(reader: ReadHalf<Connection>, writer: WriteHalf<Connection>, target: Arc<PodTarget>) {
    let (reader, writer) = (Reader::new(reader, Role::Server).await, Writer::new(writer, Role::Server).await);
    let ((to_session, mut input), (mut output, from_session)) = (duplex(BUFFER), duplex(BUFFER));
    let (pings, pongs) = mpsc::channel(1);
    // When either pump ends, it drops its pipe, which ends the session.
    let mut pumps = std::pin::pin!(async {
        if let (Err(error), _) | (_, Err(error)) =
            tokio::join!(receive(reader, to_session, pings), send(writer, from_session, pongs))
        {
            tracing::debug!(%error, "port-forward tunnel ended with an error");
        }
    });
    let mut session = std::pin::pin!(async move { spdy::serve(&mut input, &mut output, target).await });
    tokio::select! {
        () = &mut pumps => session.await,
        () = &mut session => drop(tokio::time::timeout(DRAIN_TIMEOUT, pumps).await),
    }
}

async fn receive(
    mut reader: Reader<'_>,
    mut session: DuplexStream,
    pings: mpsc::Sender<Bytes>,
) -> Result<(), websocket::Error> {
    loop {
        match reader.next().await? {
            Message::Data(data) => session.write_all(&data).await?,
            // It is safe to drop a pong while another is queued.
            Message::Ping(data) => drop(pings.try_send(data)),
            Message::Close => return Ok(()),
        }
    }
}

async fn send(
    mut writer: Writer<'_>,
    mut session: DuplexStream,
    mut pongs: mpsc::Receiver<Bytes>,
) -> Result<(), websocket::Error> {
    loop {
        let mut data = Vec::with_capacity(BUFFER);
        tokio::select! {
            length = session.read_buf(&mut data) => match length? {
                0 => return writer.close(NORMAL_CLOSURE).await,
                _ => writer.binary(data.into()).await?,
            },
            Some(ping) = pongs.recv() => writer.pong(&ping).await?,
        }
    }
}
