//! The frame codec.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::ProtocolError;
use crate::headers::{HeaderDecoder, HeaderEncoder, Headers};

/// Maximum payload size of a control frame.
pub const MAX_CONTROL_FRAME: usize = 8 << 10;
/// Maximum payload size of a data frame that is decoded or encoded. Larger payloads are split.
pub const MAX_CHUNK: usize = 16 << 10;

const VERSION: u16 = 3;
const HEADER_SIZE: usize = 8;
const CONTROL_BIT: u32 = 1 << 31;
const FLAG_FIN: u8 = 1;

// Types of control frames.
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;

/// The 31-bit ID of a stream.
pub type StreamId = u32;

/// Status code of a `RST_STREAM` frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResetStatus(pub u32);

impl ResetStatus {
    /// The stream was rejected before any processing.
    pub const REFUSED_STREAM: Self = Self(3);
    /// The stream is no longer needed.
    pub const CANCEL: Self = Self(5);
    /// Data arrived after the sender had closed its direction.
    pub const STREAM_ALREADY_CLOSED: Self = Self(9);
}

/// A frame. `fin` closes the sender's direction of the stream `id`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the specification")]
pub enum Frame {
    /// Carries data on a stream.
    Data { id: StreamId, data: Bytes, fin: bool },
    /// Opens a stream.
    SynStream { id: StreamId, headers: Headers, fin: bool },
    /// Accepts a stream.
    SynReply { id: StreamId, headers: Headers, fin: bool },
    /// Adds headers to a stream.
    Headers { id: StreamId, headers: Headers, fin: bool },
    /// Aborts both directions of a stream.
    RstStream { id: StreamId, status: ResetStatus },
    /// Requests an echo if the ID has the sender's parity (odd for a client), and is the echo otherwise.
    Ping(u32),
    /// Announces the end of the session.
    GoAway { last_id: StreamId, status: u32 },
}

/// Decodes the frames of one direction of a connection.
#[derive(Debug, Default)]
pub struct Decoder {
    headers: HeaderDecoder,
    partial: Option<PartialData>,
}

/// A data frame whose payload has not been returned completely.
#[derive(Debug)]
struct PartialData {
    id: StreamId,
    remaining: usize,
    fin: bool,
}

impl Decoder {
    /// Removes the next frame from `input`. Returns `None` if more input is needed.
    ///
    /// The payload of a data frame is returned as it arrives, as one or more frames, so that its length does not affect
    /// memory use. `SETTINGS`, `WINDOW_UPDATE` and unknown control frames are skipped.
    ///
    /// # Errors
    /// Returns an error if the input is malformed or exceeds a limit. The decoder cannot be used afterwards.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Frame>, ProtocolError> {
        loop {
            if let Some(PartialData { id, remaining, fin }) = self.partial.take() {
                let length = remaining.min(input.len()).min(MAX_CHUNK);
                // Copy, because a slice would keep the whole input buffer allocated while it waits in a queue.
                let data = Bytes::copy_from_slice(&input[..length]);
                input.advance(length);
                let is_last = length == remaining;
                self.partial = (!is_last).then_some(PartialData { id, remaining: remaining - length, fin });
                return Ok((is_last || length > 0).then_some(Frame::Data { id, data, fin: fin && is_last }));
            }
            let Some(mut header) = input.get(..HEADER_SIZE) else { return Ok(None) };
            let (first, flags, length) = (header.get_u32(), header.get_u8(), header.get_uint(3) as usize);
            let fin = flags & FLAG_FIN != 0;
            if first & CONTROL_BIT == 0 {
                input.advance(HEADER_SIZE);
                self.partial = Some(PartialData { id: first, remaining: length, fin });
                continue;
            }
            let (version, kind) = (((first & !CONTROL_BIT) >> 16) as u16, first as u16);
            if version != VERSION {
                return Err(ProtocolError::Version(version));
            }
            if length > MAX_CONTROL_FRAME {
                return Err(ProtocolError::FrameTooLarge(length));
            }
            let Some(payload) = input.get(HEADER_SIZE..HEADER_SIZE + length) else { return Ok(None) };
            let frame = self.control(kind, fin, payload)?;
            input.advance(HEADER_SIZE + length);
            if frame.is_some() {
                return Ok(frame);
            }
        }
    }

    fn control(&mut self, kind: u16, fin: bool, payload: &[u8]) -> Result<Option<Frame>, ProtocolError> {
        let from = |offset: usize| payload.get(offset..).ok_or(ProtocolError::Truncated(kind));
        let word = |offset: usize| from(offset)?.try_get_u32().map_err(|_| ProtocolError::Truncated(kind));
        let id = || word(0).map(|id| id & !CONTROL_BIT);
        Ok(Some(match kind {
            // The associated stream, the priority and the credential slot precede the headers.
            SYN_STREAM => Frame::SynStream { id: id()?, headers: self.headers.decode(from(10)?)?, fin },
            SYN_REPLY => Frame::SynReply { id: id()?, headers: self.headers.decode(from(4)?)?, fin },
            HEADERS => Frame::Headers { id: id()?, headers: self.headers.decode(from(4)?)?, fin },
            RST_STREAM => Frame::RstStream { id: id()?, status: ResetStatus(word(4)?) },
            PING => Frame::Ping(word(0)?),
            GOAWAY => Frame::GoAway { last_id: id()?, status: word(4)? },
            _ => return Ok(None),
        }))
    }
}

/// Encodes the frames of one direction of a connection.
#[derive(Debug, Default)]
pub struct Encoder {
    headers: HeaderEncoder,
}

impl Encoder {
    /// Appends a frame to `output`.
    pub fn encode(&mut self, frame: &Frame, output: &mut BytesMut) {
        let (kind, fin, words, headers): (_, _, &[u32], _) = match frame {
            Frame::Data { id, data, fin } => return put_data(*id, data, *fin, output),
            Frame::SynStream { id, headers, fin } => (SYN_STREAM, *fin, &[*id, 0], Some(headers)),
            Frame::SynReply { id, headers, fin } => (SYN_REPLY, *fin, &[*id], Some(headers)),
            Frame::Headers { id, headers, fin } => (HEADERS, *fin, &[*id], Some(headers)),
            Frame::RstStream { id, status } => (RST_STREAM, false, &[*id, status.0], None),
            Frame::Ping(id) => (PING, false, &[*id], None),
            Frame::GoAway { last_id, status } => (GOAWAY, false, &[*last_id, *status], None),
        };
        let mut payload = BytesMut::new();
        words.iter().for_each(|word| payload.put_u32(*word));
        if kind == SYN_STREAM {
            // The priority and the credential slot.
            payload.put_u16(0);
        }
        if let Some(headers) = headers {
            self.headers.encode(headers, &mut payload);
        }
        put_frame(CONTROL_BIT | u32::from(VERSION) << 16 | u32::from(kind), fin, &payload, output);
    }
}

fn put_data(id: StreamId, mut data: &[u8], fin: bool, output: &mut BytesMut) {
    while data.len() > MAX_CHUNK {
        put_frame(id, false, &data[..MAX_CHUNK], output);
        data.advance(MAX_CHUNK);
    }
    put_frame(id, fin, data, output);
}

fn put_frame(first: u32, fin: bool, payload: &[u8], output: &mut BytesMut) {
    output.put_u32(first);
    output.put_u8(if fin { FLAG_FIN } else { 0 });
    output.put_uint(payload.len() as u64, 3);
    output.put_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<Option<Frame>, ProtocolError> {
        Decoder::default().decode(&mut bytes.into())
    }

    #[test]
    fn frames_round_trip_byte_by_byte() {
        let headers = Headers::from_iter([("port", "80")]);
        let frames = [
            Frame::SynStream { id: 1, headers: headers.clone(), fin: true },
            Frame::SynReply { id: 1, headers: Headers::default(), fin: false },
            Frame::Headers { id: 1, headers, fin: false },
            Frame::Data { id: 1, data: "x".into(), fin: false },
            Frame::Data { id: 1, data: Bytes::new(), fin: true },
            Frame::RstStream { id: 3, status: ResetStatus::CANCEL },
            Frame::Ping(7),
            Frame::GoAway { last_id: 3, status: 1 },
        ];
        let (mut encoder, mut wire) = (Encoder::default(), BytesMut::new());
        frames.iter().for_each(|frame| encoder.encode(frame, &mut wire));
        let (mut decoder, mut input, mut decoded) = (Decoder::default(), BytesMut::new(), Vec::new());
        for byte in wire {
            input.put_u8(byte);
            decoded.extend(decoder.decode(&mut input).expect("valid frames"));
        }
        assert_eq!(decoded, frames);
    }

    #[test]
    fn large_data_frame_is_returned_in_chunks() {
        let mut input = BytesMut::new();
        put_frame(1, true, &[0; MAX_CHUNK + 1], &mut input);
        let mut decoder = Decoder::default();
        for (length, fin) in [(MAX_CHUNK, false), (1, true)] {
            assert_eq!(decoder.decode(&mut input), Ok(Some(Frame::Data { id: 1, data: vec![0; length].into(), fin })));
        }
    }

    #[test]
    fn unknown_control_frames_are_skipped() {
        assert_eq!(decode(b"\x80\x03\0\x63\0\0\0\x01x\x80\x03\0\x06\0\0\0\x04\0\0\0\x01"), Ok(Some(Frame::Ping(1))));
    }

    #[test]
    fn invalid_control_frames_are_rejected() {
        assert_eq!(decode(b"\x80\x02\0\x06\0\0\0\x04"), Err(ProtocolError::Version(2)));
        assert_eq!(decode(b"\x80\x03\0\x01\0\xff\xff\xff"), Err(ProtocolError::FrameTooLarge(0xff_ffff)));
        assert_eq!(decode(b"\x80\x03\0\x03\0\0\0\x04\0\0\0\x01"), Err(ProtocolError::Truncated(RST_STREAM)));
    }
}
