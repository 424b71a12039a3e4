//! The responses of protocol version 1, in which a board sends a subject in parts. This module performs no I/O.

use husk_mcu_wire::frame::{self, Frame};
use husk_mcu_wire::message::{Refusal, Response};

/// An owned [`Response::Part`]. It is empty for an acknowledgement.
#[derive(Debug, Default)]
pub struct Part {
    /// Size of the whole subject, in bytes.
    pub total: u32,
    checksum: u32,
    bytes: Vec<u8>,
}

impl Part {
    /// Decodes the response in a frame.
    pub fn from_frame(frame: Frame<'_>) -> Result<Self, Refusal> {
        match frame.read() {
            Some(Response::Done) => Ok(Self::default()),
            Some(Response::Part { total, checksum, bytes }) => Ok(Self { total, checksum, bytes: bytes.to_vec() }),
            Some(Response::Refused(refusal)) => Err(refusal),
            None => Err(Refusal::NotUnderstood),
        }
    }

    /// Appends this part to the earlier ones, and returns whether the subject is complete. Fails with
    /// [`Refusal::Interrupted`] if the checksum of the complete subject is wrong.
    pub fn append_to(self, data: &mut Vec<u8>) -> Result<bool, Refusal> {
        data.extend(&self.bytes);
        let is_last = data.len() >= self.total as usize || self.bytes.is_empty();
        if is_last && frame::checksum(data) != self.checksum { Err(Refusal::Interrupted) } else { Ok(is_last) }
    }
}
