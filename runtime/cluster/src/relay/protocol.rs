//! The protocol between a device and a relay: HTTP/2 over TLS with client certificates, with the device as the client.
//!
//! 1. The device requests [`TUNNEL_PATH`]. The response has the headers [`ADDRESS`] and [`PORT`], and its body lasts as
//!    long as the tunnel.
//! 2. For each connection to that port, the relay writes a [`Notice`] to the body.
//! 3. The device sends a `CONNECT` request with the notice's ID in the header [`CONNECTION_ID`]. That stream then
//!    carries the connection's bytes.
//!
//! IDs are valid only on the connection on which they were announced. The relay could open the streams itself, but a
//! device would then have to contain an HTTP/2 server.

use std::net::IpAddr;

/// Path of the request that opens a tunnel.
pub(crate) const TUNNEL_PATH: &str = "/v1/tunnel";
/// Header with the address that the Node must report.
pub(crate) const ADDRESS: &str = "husk-address";
/// Header with the port that the Node must report.
pub(crate) const PORT: &str = "husk-port";
/// Header with the ID of the connection that a `CONNECT` request accepts.
pub(crate) const CONNECTION_ID: &str = "husk-connection";

/// Maximum number of connections in one tunnel.
pub(crate) const MAX_CONNECTIONS: u32 = 256;
/// Flow-control window of a stream, which is the most that its receiver buffers.
pub(crate) const STREAM_WINDOW: u32 = 128 << 10;
/// Flow-control window of a tunnel. It covers all streams, so that stalled ones cannot block the others.
pub(crate) const CONNECTION_WINDOW: u32 = (MAX_CONNECTIONS + 1) * STREAM_WINDOW;

/// The announcement of a connection, as a line of words. Later versions may append words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) id: u64,
    /// The caller's address.
    pub(crate) from: IpAddr,
}

impl Notice {
    /// Maximum length of a line.
    pub(crate) const MAX_LENGTH: usize = 1024;

    pub(crate) fn to_line(self) -> String {
        format!("{} {}\n", self.id, self.from)
    }

    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(line).ok()?.split_ascii_whitespace();
        Some(Self { id: words.next()?.parse().ok()?, from: words.next()?.parse().ok()? })
    }
}
