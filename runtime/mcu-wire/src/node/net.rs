//! The functions of `husk:net`, which the gateway performs for a guest. `husk-net.h` describes them.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// Name of the import module.
pub const MODULE: &str = "husk:net";
/// Maximum number of bytes of a host name, a datagram, or one read or write.
pub const MAX_DATA: usize = 192;

/// The errors of `husk-net.h` that the board itself returns.
pub const UNREACHABLE: i32 = -4;
#[expect(missing_docs, reason = "see above")]
pub const DENIED: i32 = -5;

/// A function of the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`named` names them")]
pub enum Function {
    Open,
    Send,
    Receive,
    Close,
}

impl Function {
    /// Returns the function for an import, and its type in the notation of [`CALLS`](crate::call::CALLS).
    pub fn named(module: &str, name: &str) -> Option<(Self, &'static str)> {
        let found = match name {
            "open" => (Self::Open, "iiii:i"),
            "send" => (Self::Send, "iii:i"),
            "receive" => (Self::Receive, "iiiI:i"),
            "close" => (Self::Close, "i:i"),
            _ => return None,
        };
        (module == MODULE).then_some(found)
    }
}

/// A call that waits for the gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    /// A number above that of every earlier call of this boot.
    pub id: u32,
    /// The ID of the first call of the same instance, which owns the sockets.
    pub instance: u32,
    /// The number of the pod, and the index of the container in it.
    pub container: (u8, u8),
    /// The function.
    pub function: Function,
    /// The protocol for `open`, and otherwise the socket.
    pub subject: i32,
    /// The port for `open`, and otherwise the length of the guest's buffer.
    pub number: u32,
    /// The timeout of `receive` in milliseconds. A negative one is endless.
    pub timeout: i64,
    /// The start of the host name or of the data.
    pub bytes: Vec<u8>,
}
