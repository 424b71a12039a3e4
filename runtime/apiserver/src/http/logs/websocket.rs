//! Logs over WebSocket, for browsers. Each message is a chunk of the log.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::http::upgrade::Connection;
use crate::websocket::{Error, Message, NORMAL_CLOSURE, Reader, Role, Writer};

/// The subprotocol with text messages in base64.
const BASE64: &str = "base64.binary.k8s.io";
/// Supported subprotocols. A client that requests none gets `binary.k8s.io`.
pub(super) const PROTOCOLS: [&str; 3] = ["binary.k8s.io", BASE64, ""];

/// Sends the chunks until the log ends or the client disconnects.
pub(super) async fn serve(connection: Connection, protocol: &'static str, chunks: mpsc::Receiver<Bytes>) {
    if let Err(error) = relay(connection, protocol == BASE64, chunks).await {
        tracing::debug!(%error, "the client of a log disconnected");
    }
}

async fn relay(connection: Connection, is_base64: bool, mut chunks: mpsc::Receiver<Bytes>) -> Result<(), Error> {
    let (reader, writer) = tokio::io::split(connection);
    let (mut reader, mut writer) = (Reader::new(reader, Role::Server).await, Writer::new(writer, Role::Server).await);
    // As upstream, an empty message signals that the log is open.
    send(&mut writer, is_base64, Bytes::new()).await?;
    loop {
        tokio::select! {
            chunk = chunks.recv() => match chunk {
                Some(chunk) => send(&mut writer, is_base64, chunk).await?,
                None => break,
            },
            message = reader.next() => match message? {
                Message::Ping(data) => writer.pong(&data).await?,
                Message::Data(_) => {}
                Message::Close => break,
            },
        }
    }
    writer.close(NORMAL_CLOSURE).await
}

async fn send(writer: &mut Writer<'_>, is_base64: bool, chunk: Bytes) -> Result<(), Error> {
    if is_base64 { writer.text(STANDARD.encode(chunk)).await } else { writer.binary(chunk).await }
}
