//! Messages between the containers of a pod on a microcontroller, which has no network and no files. No other node has this.
//!
//! A container has a mailbox if its module calls [`receive`]. That lasts as long as the pod, or until the board is reset: what an init
//! container sends is there when the app begins.

use core::fmt;
use core::time::Duration;

/// Most bytes of a message.
pub const MAX_MESSAGE: usize = 64;

mod node {
    #[link(wasm_import_module = "husk:mailbox")]
    unsafe extern "C" {
        pub(super) fn message_send(to: *const u8, to_length: usize, message: *const u8, length: usize) -> i32;
        pub(super) fn message_receive(room: *mut u8, length: usize, timeout_ms: i64) -> i32;
    }
}

/// Why a message was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The pod has no container of that name that reads messages.
    Nobody,
    /// Its mailbox has no room now.
    Full,
    /// It has more than [`MAX_MESSAGE`] bytes.
    TooLong,
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nobody => "no such container reads messages",
            Self::Full => "the mailbox is full",
            Self::TooLong => "the message is too long",
        })
    }
}

impl core::error::Error for SendError {}

/// Puts a message into the mailbox of a container of this pod. Never blocks.
///
/// # Errors
/// See [`SendError`].
pub fn send(to: &str, message: &[u8]) -> Result<(), SendError> {
    // SAFETY: the node reads both and nothing else.
    match unsafe { node::message_send(to.as_ptr(), to.len(), message.as_ptr(), message.len()) } {
        0 => Ok(()),
        -2 => Err(SendError::Nobody),
        -3 => Err(SendError::Full),
        _ => Err(SendError::TooLong),
    }
}

/// Takes the oldest message, for which it sleeps until `timeout` is over, or until a signal waits to be taken.
pub fn receive(room: &mut [u8; MAX_MESSAGE], timeout: Option<Duration>) -> Option<&[u8]> {
    // SAFETY: the node writes so many bytes there at most.
    let length = unsafe { node::message_receive(room.as_mut_ptr(), room.len(), crate::time::milliseconds(timeout)) };
    room.get(..usize::try_from(length).ok()?)
}
