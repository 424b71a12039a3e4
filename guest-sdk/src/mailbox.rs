//! Message passing between the containers of a pod. It is for core modules, on microcontrollers and on Linux.
//!
//! A container has a mailbox if its module calls [`receive`]. The mailbox lasts until the pod is removed or the node is
//! reset, so a message from an init container is still there when the app container starts.

use core::fmt;
use core::time::Duration;

/// Maximum size of a message, in bytes.
pub const MAX_MESSAGE: usize = 64;

mod node {
    #[link(wasm_import_module = "husk:mailbox")]
    unsafe extern "C" {
        pub(super) fn message_send(to: *const u8, to_length: usize, message: *const u8, length: usize) -> i32;
        pub(super) fn message_receive(buffer: *mut u8, length: usize, timeout_ms: i64) -> i32;
    }
}

/// Error returned when a message cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The pod has no container of that name with a mailbox.
    Nobody,
    /// The recipient's mailbox is full.
    Full,
    /// The message is longer than [`MAX_MESSAGE`] bytes.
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

/// Sends a message to the container named `to` in the same pod. Never blocks.
///
/// # Errors
/// See [`SendError`].
///
/// # Examples
///
/// ```no_run
/// if let Err(error) = husk_guest::mailbox::send("logger", b"21.5") {
///     husk_guest::warn!("cannot send the reading: {error:?}");
/// }
/// ```
pub fn send(to: &str, message: &[u8]) -> Result<(), SendError> {
    // SAFETY: the host only reads the two slices.
    match unsafe { node::message_send(to.as_ptr(), to.len(), message.as_ptr(), message.len()) } {
        0 => Ok(()),
        -2 => Err(SendError::Nobody),
        -3 => Err(SendError::Full),
        _ => Err(SendError::TooLong),
    }
}

/// Receives the oldest message into the given buffer, blocking until one arrives. Returns `None` if `timeout` expires
/// or a signal is pending. A `timeout` of `None` waits indefinitely.
pub fn receive(buffer: &mut [u8; MAX_MESSAGE], timeout: Option<Duration>) -> Option<&[u8]> {
    // SAFETY: the host writes at most the given number of bytes to the buffer.
    let length = unsafe { node::message_receive(buffer.as_mut_ptr(), buffer.len(), crate::sys::milliseconds(timeout)) };
    buffer.get(..usize::try_from(length).ok()?)
}
