//! Fuzzes the server side of a SPDY session.

use std::collections::BTreeMap;

use bytes::BytesMut;
use husk_spdy::{Decoder, Event, Frame, MAX_CHUNK, MAX_CONTROL_FRAME, ProtocolError, Session, StreamId};

const MAX_STREAMS: usize = 4;

/// Passes the bytes to an echo server, at once and in small pieces. Both runs must have the same outcome.
pub fn spdy(bytes: &[u8]) {
    assert_eq!(echo(bytes, usize::MAX), echo(bytes, 1 + bytes.len() % 7));
}

/// The output of a session, independent of the boundaries of its data frames.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    data: BTreeMap<StreamId, (Vec<u8>, bool)>,
    control_frames: Vec<Frame>,
    error: Option<ProtocolError>,
}

fn echo(bytes: &[u8], piece_size: usize) -> Outcome {
    let (mut session, mut input, mut open_streams) = (Session::new(MAX_STREAMS), BytesMut::new(), 0);
    let result = bytes.chunks(piece_size).try_for_each(|piece| {
        input.extend_from_slice(piece);
        while let Some(event) = session.receive(&mut input)? {
            match event {
                Event::Opened { id, .. } => {
                    open_streams += 1;
                    assert!(open_streams <= MAX_STREAMS);
                    session.accept(id);
                }
                Event::Data { id, data, fin } => {
                    assert!(data.len() <= MAX_CHUNK);
                    session.send(id, data, fin);
                }
                Event::Reset { id } => {
                    open_streams -= 1;
                    session.release(id);
                }
            }
        }
        assert!(input.len() < 8 + MAX_CONTROL_FRAME, "at most one incomplete control frame is buffered");
        Ok(())
    });
    let mut outcome = Outcome { error: result.err(), ..Outcome::default() };
    let (mut decoder, mut output) = (Decoder::default(), BytesMut::from(session.output()));
    while let Some(frame) = decoder.decode(&mut output).expect("the output is valid") {
        let Frame::Data { id, data, fin } = frame else {
            outcome.control_frames.push(frame);
            continue;
        };
        let (echoed, is_finished) = outcome.data.entry(id).or_default();
        assert!(!*is_finished, "no data follows a FIN");
        echoed.extend_from_slice(&data);
        *is_finished = fin;
    }
    assert!(output.is_empty());
    outcome
}
