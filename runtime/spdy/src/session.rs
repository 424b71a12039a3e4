//! The state of a server session, without I/O.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};

use crate::{Decoder, Encoder, Frame, Headers, ProtocolError, ResetStatus, StreamId};

/// Status of a `GOAWAY` frame after a protocol violation.
const GOAWAY_PROTOCOL_ERROR: u32 = 1;

/// An action of the client on the stream `id`. `fin` is set if the client has closed its direction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the corresponding frames")]
pub enum Event {
    /// The client opened a stream. The caller must eventually [release](Session::release) it.
    Opened { id: StreamId, headers: Headers, fin: bool },
    /// The client sent data, which may be empty.
    Data { id: StreamId, data: Bytes, fin: bool },
    /// The stream was aborted in both directions.
    Reset { id: StreamId },
}

/// The server side of one connection.
///
/// Calls for a stream that is closed, reset or unknown have no effect. The caller limits the size of the
/// [output](Self::output) by not passing input or data while it is large.
#[derive(Debug)]
pub struct Session {
    decoder: Decoder,
    encoder: Encoder,
    output: BytesMut,
    streams: BTreeMap<StreamId, StreamState>,
    max_streams: usize,
    last_id: StreamId,
}

#[derive(Debug)]
struct StreamState {
    is_accepted: bool,
    can_send: bool,
    can_receive: bool,
}

impl Session {
    /// Creates a session that refuses new streams while `max_streams` streams are unreleased.
    pub fn new(max_streams: usize) -> Self {
        let (decoder, encoder, output, streams) = Default::default();
        Self { decoder, encoder, output, streams, max_streams, last_id: 0 }
    }

    /// Consumes `input` up to the next event. Returns `None` if more input is needed.
    ///
    /// # Errors
    /// Returns an error if the client violated the protocol. The caller should write the remaining output, which ends
    /// with a `GOAWAY` frame, and close the connection.
    pub fn receive(&mut self, input: &mut BytesMut) -> Result<Option<Event>, ProtocolError> {
        let result = self.next_event(input);
        if result.is_err() {
            self.write(&Frame::GoAway { last_id: self.last_id, status: GOAWAY_PROTOCOL_ERROR });
        }
        result
    }

    /// Accepts a stream, after which data can be sent on it.
    pub fn accept(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.can_send && !stream.is_accepted) {
            stream.is_accepted = true;
            self.write(&Frame::SynReply { id, headers: Headers::default(), fin: false });
        }
    }

    /// Sends data on an accepted stream, and closes the server's direction if `fin` is set.
    pub fn send(&mut self, id: StreamId, data: Bytes, fin: bool) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.can_send && stream.is_accepted) {
            stream.can_send = !fin;
            self.write(&Frame::Data { id, data, fin });
        }
    }

    /// Aborts a stream, unless both of its directions are closed.
    pub fn reset(&mut self, id: StreamId) {
        let is_accepted = self.streams.get(&id).is_some_and(|stream| stream.is_accepted);
        if self.close(id) {
            let status = if is_accepted { ResetStatus::CANCEL } else { ResetStatus::REFUSED_STREAM };
            self.write(&Frame::RstStream { id, status });
        }
    }

    /// [Resets](Self::reset) a stream and stops counting it against the limit.
    ///
    /// A stream that the client resets counts until this call, so that a client cannot create unlimited work by opening
    /// and resetting streams.
    pub fn release(&mut self, id: StreamId) {
        self.reset(id);
        self.streams.remove(&id);
    }

    /// Returns the bytes that are waiting to be written to the client.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Removes the first `length` bytes of the output.
    ///
    /// # Panics
    /// Panics if the output is shorter than `length`.
    pub fn consume_output(&mut self, length: usize) {
        self.output.advance(length);
    }

    fn next_event(&mut self, input: &mut BytesMut) -> Result<Option<Event>, ProtocolError> {
        while let Some(frame) = self.decoder.decode(input)? {
            let event = match frame {
                Frame::SynStream { id, headers, fin } => self.open(id, headers, fin)?,
                Frame::Data { id, data, fin } => self.data(id, data, fin),
                Frame::Headers { id, fin, .. } => self.data(id, Bytes::new(), fin),
                Frame::RstStream { id, .. } => self.close(id).then_some(Event::Reset { id }),
                Frame::Ping(id) if id % 2 == 1 => {
                    self.write(&frame);
                    None
                }
                // After `GOAWAY`, the client finishes its streams and closes the connection.
                Frame::Ping(_) | Frame::SynReply { .. } | Frame::GoAway { .. } => None,
            };
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    fn open(&mut self, id: StreamId, headers: Headers, fin: bool) -> Result<Option<Event>, ProtocolError> {
        if id.is_multiple_of(2) || id <= self.last_id {
            return Err(ProtocolError::StreamId(id));
        }
        self.last_id = id;
        if self.streams.len() >= self.max_streams {
            self.write(&Frame::RstStream { id, status: ResetStatus::REFUSED_STREAM });
            return Ok(None);
        }
        self.streams.insert(id, StreamState { is_accepted: false, can_send: true, can_receive: !fin });
        Ok(Some(Event::Opened { id, headers, fin }))
    }

    fn data(&mut self, id: StreamId, data: Bytes, fin: bool) -> Option<Event> {
        // Data for an unknown stream is normal: it was in flight when the stream was released.
        let stream = self.streams.get_mut(&id)?;
        if stream.can_receive {
            stream.can_receive = !fin;
            return Some(Event::Data { id, data, fin });
        }
        self.close(id).then(|| {
            self.write(&Frame::RstStream { id, status: ResetStatus::STREAM_ALREADY_CLOSED });
            Event::Reset { id }
        })
    }

    /// Closes both directions of a stream. Returns whether either was open.
    fn close(&mut self, id: StreamId) -> bool {
        let Some(stream) = self.streams.get_mut(&id) else { return false };
        std::mem::take(&mut stream.can_send) | std::mem::take(&mut stream.can_receive)
    }

    fn write(&mut self, frame: &Frame) {
        self.encoder.encode(frame, &mut self.output);
    }
}
