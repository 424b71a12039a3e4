//! Fuzzes the microcontroller serial protocol. The board tests also send this target's corpus to the firmware.

use husk_mcu_wire::frame::{self, Frame, MAX_FRAME, Reader, VERSION};
use husk_mcu_wire::message::{Request, Response};

/// Feeds the bytes to a reader as noise, then as the payload of a frame. The frame must be received despite the noise,
/// and a request in it must round-trip.
pub fn frames(bytes: &[u8]) {
    let (mut reader, mut wire) = (Reader::default(), [0; MAX_FRAME]);
    for byte in bytes {
        let _ = reader.feed(*byte).map(|frame| frame.read::<Request<'_>>());
    }
    let frame = Frame { version: VERSION, sequence: bytes.len() as u16, message: bytes };
    // Only a payload of more than 246 bytes may fail to fit in a frame.
    let Some(sent) = frame.write(&mut wire) else { return assert!(bytes.len() > 246) };
    assert_eq!(receive(&mut reader, sent), frame);
    let _ = frame.read::<Response<'_>>();
    if let Some(request) = frame.read::<Request<'_>>() {
        let sent = frame::write(0, &request, &mut wire).expect("a re-encoded request fits in a frame");
        assert_eq!(receive(&mut reader, sent).read(), Some(request));
    }
}

pub(crate) fn receive<'a>(reader: &'a mut Reader, sent: &[u8]) -> Frame<'a> {
    let (last, before) = sent.split_last().expect("bytes");
    before.iter().for_each(|byte| _ = reader.feed(*byte));
    reader.feed(*last).expect("a frame")
}
