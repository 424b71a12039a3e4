//! The messages of version 3. They add to those of versions 1 and 2, which a node also answers.
//!
//! Firmware that answers them also runs pods that span places, and honours the [`Extension`](super::Extension) of a
//! container. Other firmware refuses them in version 1. Each request can be repeated if its response was lost.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Area, Refusal};
use crate::bundle::DIGEST;
use crate::frame::{Frame, MAX_FRAME};
use crate::message::{Cause, Usage};

/// The version in the frames of these messages.
pub const VERSION: u8 = 3;
/// Maximum number of bytes that one [`Request::Checksum`] covers.
pub const MAX_CHECKED: u32 = 4096;
/// Number of boots whose causes a node keeps.
pub const MAX_BOOTS: usize = 8;
/// The text between the message of a trap and the indices of its functions, innermost first, as in
/// `… (function 7, 3 of code 0a1b2c3d)`.
pub const TRACE: &str = " (function ";

/// Returns the end of a [trace](TRACE) in this bundle of code. An image's tag may since have moved to other code.
pub fn trace_suffix(code: &[u8]) -> String {
    let digest = code.get(DIGEST).and_then(<[u8]>::first_chunk).copied().unwrap_or_default();
    format!(" of code {:08x})", u32::from_be_bytes(digest))
}

/// Decodes the message of a frame of this version.
pub fn read<'a, T: Deserialize<'a>>(frame: Frame<'a>) -> Option<T> {
    Frame { version: crate::frame::VERSION, ..frame }.read().filter(|_| frame.version == VERSION)
}

/// Encodes a message as a frame of this version. Returns `None` if it is too long.
pub fn write<'a>(sequence: u16, message: &impl Serialize, buffer: &'a mut [u8; MAX_FRAME]) -> Option<&'a [u8]> {
    let mut bytes = [0; MAX_FRAME];
    Frame { version: VERSION, sequence, message: postcard::to_slice(message, &mut bytes).ok()? }.write(buffer)
}

/// A request of a gateway. Offsets are relative to an area that is not in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Request {
    /// Erases the page of the flash that holds `offset`, unless it is blank, and asks for [`Response::Erased`].
    ErasePage { area: Area, offset: u32 },
    /// Asks for [`Response::Checksum`].
    Checksum { area: Area, offset: u32, length: u32 },
    /// Asks for [`Response::Usage`].
    Usage,
    /// Asks for [`Response::Boots`].
    Boots,
    /// Sets the guests' real-time clock until the next reset.
    SetTime { unix_millis: u64 },
}

/// A response of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The request has succeeded.
    Done,
    /// The request has changed nothing.
    Refused(Refusal),
    /// A page is blank.
    Erased {
        /// Offset of the page.
        start: u32,
        /// Offset of the next page.
        end: u32,
    },
    /// The [checksum](crate::frame::checksum) of a part of the flash.
    Checksum(u32),
    /// The usage of all running containers, including those of the bundle.
    Usage(Vec<Usage>),
    /// The causes of the latest boots. The first is that of [`Hello::boot`](super::Hello::boot).
    Boots(Vec<Cause>),
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn usage_of_a_full_board_fits_in_a_frame() {
        for board in crate::BOARDS {
            let century = 100 * 366 * 86_400_000_000;
            let usage = Usage { pod: u8::MAX, container: u8::MAX, cpu: century, memory: board.pool as u32 };
            assert!(write(0, &Response::Usage(vec![usage; board.containers]), &mut [0; _]).is_some());
        }
    }

    #[test]
    fn encoding_is_stable() {
        let area = Area::Place(2);
        let requests = (
            Request::ErasePage { area, offset: 7 },
            Request::Checksum { area, offset: 7, length: 8 },
            Request::Usage,
            Request::Boots,
            Request::SetTime { unix_millis: 9 },
        );
        assert_eq!(postcard::to_allocvec(&requests), Ok(vec![0, 0, 2, 7, 1, 0, 2, 7, 8, 2, 3, 4, 9]));

        let responses = (
            Response::Done,
            Response::Refused(Refusal::Busy),
            Response::Erased { start: 7, end: 8 },
            Response::Checksum(9),
            Response::Usage(vec![Usage { pod: 32, container: 1, cpu: 7, memory: 8 }]),
            Response::Boots(vec![Cause::Watchdog]),
        );
        assert_eq!(postcard::to_allocvec(&responses), Ok(vec![0, 1, 3, 2, 7, 8, 3, 9, 4, 1, 32, 1, 7, 8, 5, 1, 6]));
    }
}
