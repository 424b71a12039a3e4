//! WebSocket connections (RFC 6455) for the streaming subresources, used by the server and the command-line client.
//!
//! tungstenite does the framing. Each direction has its own instance, so that a blocked or failed write never keeps the
//! reader from receiving the exit status. The caller therefore forwards pings from the [`Reader`] to the [`Writer`].

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use sha1::{Digest, Sha1};
use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt as _, Join};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{self, CloseFrame, WebSocketConfig};

pub use tokio_tungstenite::tungstenite::protocol::Role;

/// Close code for a normal closure.
pub(crate) const NORMAL_CLOSURE: u16 = 1000;

/// Constant of the opening handshake (RFC 6455, section 1.3).
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Maximum size of a client's message. The client for Python forwards up to 1 MiB after the channel's number.
const MAX_CLIENT_MESSAGE: usize = (1 << 20) + 1;
/// Maximum size of a server's message.
const MAX_SERVER_MESSAGE: usize = 16 << 20;
/// Size of the read buffer. The default of 128 KiB is too much for a small board.
const READ_BUFFER: usize = 8 << 10;

/// One direction of a connection. The transport is boxed so that the binary contains tungstenite's generic code only
/// once.
type Socket<'a> =
    WebSocketStream<Join<Box<dyn AsyncRead + Send + Unpin + 'a>, Box<dyn AsyncWrite + Send + Unpin + 'a>>>;

/// Returns the `Sec-WebSocket-Accept` header for a client's `Sec-WebSocket-Key`.
pub(crate) fn accept(key: &str) -> String {
    STANDARD.encode(Sha1::digest(format!("{key}{HANDSHAKE_GUID}").as_bytes()))
}

/// A received message.
#[derive(Debug, PartialEq, Eq)]
pub enum Message {
    /// A text or binary message.
    Data(Bytes),
    /// A ping, to be answered with [`Writer::pong`].
    Ping(Bytes),
    /// The peer is closing the connection.
    Close,
}

/// Reason why a connection ended. The connection cannot be used afterwards.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The peer closed the connection.
    #[error("the peer closed the connection")]
    Closed,
    /// The transport failed.
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    /// The peer violated the protocol or exceeded the size limit.
    #[error(transparent)]
    Protocol(Box<dyn std::error::Error + Send + Sync>),
}

impl From<tokio_tungstenite::tungstenite::Error> for Error {
    fn from(error: tokio_tungstenite::tungstenite::Error) -> Self {
        use tokio_tungstenite::tungstenite::Error::{AlreadyClosed, ConnectionClosed, Io, Protocol};
        use tokio_tungstenite::tungstenite::error::ProtocolError::ResetWithoutClosingHandshake;
        match error {
            Io(error) => Self::Io(error),
            AlreadyClosed | ConnectionClosed | Protocol(ResetWithoutClosingHandshake) => Self::Closed,
            error => Self::Protocol(error.into()),
        }
    }
}

/// The receiving half of a connection.
pub struct Reader<'a>(Socket<'a>);

impl<'a> Reader<'a> {
    /// Wraps the read half of an upgraded connection. `role` is that of this side.
    pub async fn new(input: impl AsyncRead + Send + Unpin + 'a, role: Role) -> Self {
        Self(socket(Box::new(input), Box::new(io::sink()), role).await)
    }

    /// Waits for the next message.
    pub async fn next(&mut self) -> Result<Message, Error> {
        loop {
            match self.0.next().await.ok_or(Error::Closed)?? {
                protocol::Message::Binary(data) => return Ok(Message::Data(data)),
                protocol::Message::Text(text) => return Ok(Message::Data(text.into())),
                protocol::Message::Ping(data) => return Ok(Message::Ping(data)),
                protocol::Message::Close(_) => return Ok(Message::Close),
                protocol::Message::Pong(_) | protocol::Message::Frame(_) => {}
            }
        }
    }
}

/// The sending half of a connection.
pub struct Writer<'a>(Socket<'a>);

impl<'a> Writer<'a> {
    /// Wraps the write half of an upgraded connection. `role` is that of this side.
    pub async fn new(output: impl AsyncWrite + Send + Unpin + 'a, role: Role) -> Self {
        Self(socket(Box::new(io::empty()), Box::new(output), role).await)
    }

    /// Sends data on a channel of the `channel.k8s.io` subprotocols, in which the first byte of a message is the
    /// channel number.
    pub async fn channel(&mut self, channel: u8, data: &[u8]) -> Result<(), Error> {
        self.send(protocol::Message::binary([&[channel], data].concat())).await
    }

    /// Sends a binary message.
    pub(crate) async fn binary(&mut self, data: Bytes) -> Result<(), Error> {
        self.send(protocol::Message::Binary(data)).await
    }

    /// Sends a text message.
    pub(crate) async fn text(&mut self, text: String) -> Result<(), Error> {
        self.send(protocol::Message::text(text)).await
    }

    /// Answers a ping.
    pub async fn pong(&mut self, data: &[u8]) -> Result<(), Error> {
        self.send(protocol::Message::Pong(Bytes::copy_from_slice(data))).await
    }

    /// Sends a close frame with this status code and shuts down the write half.
    pub async fn close(&mut self, code: u16) -> Result<(), Error> {
        self.send(protocol::Message::Close(Some(CloseFrame { code: code.into(), reason: "".into() }))).await?;
        Ok(self.0.get_mut().shutdown().await?)
    }

    async fn send(&mut self, message: protocol::Message) -> Result<(), Error> {
        Ok(self.0.send(message).await?)
    }
}

async fn socket<'a>(
    input: Box<dyn AsyncRead + Send + Unpin + 'a>,
    output: Box<dyn AsyncWrite + Send + Unpin + 'a>,
    role: Role,
) -> Socket<'a> {
    let limit = Some(if role == Role::Server { MAX_CLIENT_MESSAGE } else { MAX_SERVER_MESSAGE });
    let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER).max_message_size(limit).max_frame_size(limit);
    WebSocketStream::from_raw_socket(io::join(input, output), role, Some(config)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(first: u8, data: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let length = match data.len() {
            short @ 0..=125 => vec![0x80 | short as u8],
            long => [&[0x80 | 126][..], &(long as u16).to_be_bytes()].concat(),
        };
        let data = data.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [first].into_iter().chain(length).chain(mask).chain(data).collect()
    }

    async fn read(bytes: &[u8]) -> Vec<Result<Message, String>> {
        let mut reader = Reader::new(bytes, Role::Server).await;
        let mut messages = Vec::new();
        loop {
            let message = reader.next().await.map_err(|error| error.to_string());
            let is_last = !matches!(message, Ok(Message::Data(_) | Message::Ping(_)));
            messages.push(message);
            if is_last {
                return messages;
            }
        }
    }

    #[test]
    fn accept_key_matches_rfc_example() {
        assert_eq!(accept("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[tokio::test]
    async fn reassembles_fragments_around_control_frames() {
        let long = vec![7; 300];
        let bytes = [
            masked(0x02, b"ab"),
            masked(0x89, b"p"),
            masked(0x8a, b""),
            masked(0x80, b"c"),
            masked(0x82, &long),
            masked(0x88, b"\x03\xe8"),
        ];
        let messages = read(&bytes.concat()).await;
        let expected = [
            Ok(Message::Ping("p".into())),
            Ok(Message::Data("abc".into())),
            Ok(Message::Data(long.into())),
            Ok(Message::Close),
        ];
        assert_eq!(messages, expected);
    }

    #[tokio::test]
    async fn invalid_frames_end_the_connection() {
        let mut huge = vec![0x82, 0xff];
        huge.extend_from_slice(&u64::MAX.to_be_bytes());
        let table: [&[u8]; 8] = [
            &[0x82, 0x01],
            &masked(0xc2, b""),
            &masked(0x80, b""),
            &masked(0x83, b""),
            &masked(0x09, b""),
            &huge,
            &[0x82],
            b"",
        ];
        for bytes in table {
            let messages = read(bytes).await;
            assert!(matches!(messages.as_slice(), [Err(_)]), "{bytes:?}: {messages:?}");
        }
    }

    #[tokio::test]
    async fn messages_round_trip() {
        let mut sent = Vec::new();
        for data in [vec![1; 5], vec![2; 300], vec![3; 70_000]] {
            let mut written = Vec::new();
            Writer::new(&mut written, Role::Client).await.channel(7, &data).await.expect("memory");
            assert_eq!(written[1] & 0x80, 0x80, "clients mask");
            // Rebuild the frame without the mask, as a server would send it.
            let header = written.len() - data.len() - 1 - 4;
            let mask: [u8; 4] = written[header..header + 4].try_into().expect("four bytes");
            sent.extend_from_slice(&[written[0], written[1] & 0x7f]);
            sent.extend_from_slice(&written[2..header]);
            sent.extend(written[header + 4..].iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        }
        sent.extend_from_slice(&[0x02, 1, b'a', 0x89, 0, 0x80, 1, b'b', 0x88, 0]);
        let mut reader = Reader::new(sent.as_slice(), Role::Client).await;
        for data in [vec![1; 5], vec![2; 300], vec![3; 70_000]] {
            let wanted = Message::Data([vec![7], data].concat().into());
            assert_eq!(reader.next().await.expect("a message"), wanted);
        }
        assert_eq!(reader.next().await.expect("a ping"), Message::Ping(Bytes::new()));
        assert_eq!(reader.next().await.expect("in parts"), Message::Data("ab".into()));
        assert_eq!(reader.next().await.expect("an end"), Message::Close);
        assert!(reader.next().await.is_err());
    }

    #[tokio::test]
    async fn channel_may_carry_a_mebibyte() {
        let mut written = Vec::new();
        Writer::new(&mut written, Role::Client).await.channel(0, &vec![0; 1 << 20]).await.expect("memory");
        assert!(matches!(read(&written).await[0], Ok(Message::Data(_))));
    }

    #[tokio::test]
    async fn oversized_length_is_rejected_before_allocating() {
        let mut huge = vec![0x82, 127];
        huge.extend_from_slice(&u64::MAX.to_be_bytes());
        assert!(Reader::new(huge.as_slice(), Role::Client).await.next().await.is_err());
    }
}
