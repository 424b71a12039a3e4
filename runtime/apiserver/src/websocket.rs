//! The server side of the WebSocket protocol (RFC 6455): the handshake and message framing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use sha1::{Digest, Sha1};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The handshake GUID from RFC 6455.
const MAGIC: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// Maximum message size. A longer message closes the connection. Kubernetes clients send less than 64 KiB.
const MAX_MESSAGE: usize = 1 << 20;
const MAX_CONTROL: usize = 125;

const CONTINUATION: u8 = 0x0;
const TEXT: u8 = 0x1;
const BINARY: u8 = 0x2;
const CLOSE: u8 = 0x8;
const PING: u8 = 0x9;
const PONG: u8 = 0xa;

/// Computes `Sec-WebSocket-Accept` from a client's key.
pub(crate) fn accept(key: &str) -> String {
    STANDARD.encode(Sha1::digest(format!("{key}{MAGIC}").as_bytes()))
}

/// A message from a client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// A text or binary message.
    Data(Bytes),
    /// A ping, whose payload the pong must echo.
    Ping(Bytes),
    /// The client closes the connection.
    Close,
}

/// An error that ends a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("connection lost: {0}")]
    Lost(#[from] std::io::Error),
    #[error("WebSocket protocol error: {0}")]
    Protocol(&'static str),
}

/// Reads messages.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    input: R,
    /// The fragments of an incomplete message. Control frames may arrive between them.
    begun: Option<BytesMut>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, begun: None }
    }

    /// Reads the next message. This method is not cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Message, Broken> {
        loop {
            let room = MAX_MESSAGE - self.begun.as_ref().map_or(0, BytesMut::len);
            let (is_last, opcode, data) = self.frame(room).await?;
            let message = match (opcode, self.begun.take()) {
                (CLOSE, _) => return Ok(Message::Close),
                (PING, begun) => {
                    self.begun = begun;
                    return Ok(Message::Ping(data.freeze()));
                }
                (PONG, begun) => {
                    self.begun = begun;
                    continue;
                }
                (TEXT | BINARY, None) => data,
                (CONTINUATION, Some(mut message)) => {
                    message.extend_from_slice(&data);
                    message
                }
                (TEXT | BINARY, Some(_)) => return Err(Broken::Protocol("new message inside a fragmented one")),
                (CONTINUATION, None) => return Err(Broken::Protocol("unexpected continuation frame")),
                _ => return Err(Broken::Protocol("unknown opcode")),
            };
            if is_last {
                return Ok(Message::Data(message.freeze()));
            }
            self.begun = Some(message);
        }
    }

    async fn frame(&mut self, room: usize) -> Result<(bool, u8, BytesMut), Broken> {
        let mut head = [0; 2];
        self.input.read_exact(&mut head).await?;
        let (is_last, opcode) = (head[0] & 0x80 != 0, head[0] & 0x0f);
        if head[0] & 0x70 != 0 {
            return Err(Broken::Protocol("reserved bits set without an extension"));
        }
        if head[1] & 0x80 == 0 {
            return Err(Broken::Protocol("unmasked frame"));
        }
        let length = match head[1] & 0x7f {
            126 => u64::from(self.input.read_u16().await?),
            127 => self.input.read_u64().await?,
            short => u64::from(short),
        };
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let is_control = opcode & 0x8 != 0;
        if is_control && (length > MAX_CONTROL || !is_last) {
            return Err(Broken::Protocol("oversized or fragmented control frame"));
        }
        if !is_control && length > room {
            return Err(Broken::Protocol("message too long"));
        }
        let mut mask = [0; 4];
        self.input.read_exact(&mut mask).await?;
        // Do not trust the declared length. Allocate as the bytes arrive.
        let mut data = BytesMut::with_capacity(length.min(64 << 10));
        let mut left = (&mut self.input).take(length as u64);
        while data.len() < length {
            if left.read_buf(&mut data).await? == 0 {
                return Err(Broken::Lost(std::io::ErrorKind::UnexpectedEof.into()));
            }
        }
        for (byte, mask) in data.iter_mut().zip(mask.iter().cycle()) {
            *byte ^= mask;
        }
        Ok((is_last, opcode, data))
    }
}

/// Writes messages.
#[derive(Debug)]
pub(crate) struct Writer<W>(pub(crate) W);

impl<W: AsyncWrite + Unpin> Writer<W> {
    /// Writes a message on a channel, prefixed with the channel number.
    pub(crate) async fn channel(&mut self, channel: u8, data: &[u8]) -> std::io::Result<()> {
        self.frame(BINARY, &[&[channel], data]).await
    }

    /// Writes a pong.
    pub(crate) async fn pong(&mut self, data: &[u8]) -> std::io::Result<()> {
        self.frame(PONG, &[data]).await
    }

    /// Writes a close frame and shuts down the connection.
    pub(crate) async fn close(&mut self, code: u16) -> std::io::Result<()> {
        self.frame(CLOSE, &[&code.to_be_bytes()]).await?;
        self.0.shutdown().await
    }

    async fn frame(&mut self, opcode: u8, parts: &[&[u8]]) -> std::io::Result<()> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut frame = Vec::with_capacity(length + 10);
        frame.push(0x80 | opcode);
        match length {
            0..=125 => frame.push(length as u8),
            126..=0xffff => {
                frame.push(126);
                frame.extend_from_slice(&(length as u16).to_be_bytes());
            }
            _ => {
                frame.push(127);
                frame.extend_from_slice(&(length as u64).to_be_bytes());
            }
        }
        parts.iter().for_each(|part| frame.extend_from_slice(part));
        self.0.write_all(&frame).await?;
        self.0.flush().await
    }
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
        let mut reader = Reader::new(bytes);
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
}
