//! The server side of SPDY/3.1, as Kubernetes clients use it for streaming subresources.
//!
//! * [`Decoder`] and [`Encoder`] convert between bytes and [`Frame`]s.
//! * [`Session`] tracks the streams of one connection. Like the codec, it performs no I/O.
//! * [`serve`] runs a session on a Tokio transport.
//!
//! The crate implements the subset that client-go's library, moby/spdystream, uses. The server opens no streams, and
//! priorities and settings are ignored. Flow-control windows are neither observed nor updated, because spdystream
//! ignores them. The only back-pressure is that of the transport; see [`STALL_TIMEOUT`].

#![forbid(unsafe_code)]

mod connection;
mod dictionary;
mod frame;
mod headers;
mod session;
mod stream;

pub use connection::{STALL_TIMEOUT, serve, serve_without_stall_timeout};
pub use frame::{Decoder, Encoder, Frame, MAX_CHUNK, MAX_CONTROL_FRAME, ResetStatus, StreamId};
pub use headers::{Headers, MAX_HEADER_BLOCK};
pub use session::{Event, Session};
pub use stream::{NewStream, SendStream, StreamClosed};

/// A violation of the protocol or of a size limit. It ends the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A control frame has a version other than 3.
    #[error("SPDY version {0} is not supported; use SPDY/3.1")]
    Version(u16),
    /// A control frame exceeds [`MAX_CONTROL_FRAME`].
    #[error("SPDY control frame of {0} bytes exceeds the limit of {MAX_CONTROL_FRAME} bytes")]
    FrameTooLarge(usize),
    /// A control frame of this type is too short for its fields.
    #[error("SPDY control frame of type {0} is truncated")]
    Truncated(u16),
    /// A header block is not part of a valid zlib stream with the SPDY dictionary.
    #[error("SPDY header block cannot be decompressed")]
    Compression,
    /// A decompressed header block exceeds [`MAX_HEADER_BLOCK`].
    #[error("SPDY header block exceeds the limit of {MAX_HEADER_BLOCK} bytes")]
    HeadersTooLarge,
    /// A header block is not a list of UTF-8 names and values.
    #[error("SPDY header block is malformed")]
    MalformedHeaders,
    /// The client opened a stream with an ID that is even, or not greater than the previous one.
    #[error("SPDY stream ID {0} is not valid; a client must use increasing odd IDs")]
    StreamId(StreamId),
}
