//! Encodes a request, and finds its response among the received bytes.
//!
//! rmodbus builds the reads and writes. It does not compare a response's length, or the address that a write confirms,
//! with the request, so this module checks the responses.

use rmodbus::ModbusProto;
use rmodbus::client::ModbusRequest;

use super::plan::Span;
use super::{Failure, Response, Write};
use crate::map::{Device, Table, WriteFunction};
use crate::value;

/// Length of a TCP frame's header before the unit: the transaction ID, the protocol ID and the length.
const TCP_HEADER: usize = 6;
const CRC: usize = 2;

/// Length of the shortest RTU response, an exception.
pub(super) const MIN_RESPONSE: usize = 3 + CRC;

/// The bit that marks the function code of an exception response.
const EXCEPTION: u8 = 0x80;

/// Function 8 with the subfunction Return Query Data and two arbitrary bytes.
const RETURN_QUERY_DATA: [u8; 5] = [8, 0, 0, 0xa5, 0x5a];

#[derive(Clone, Copy, PartialEq)]
enum Framing {
    Rtu,
    Tcp,
    /// TCP with a server whose responses have a wrong length or unit in their header.
    LenientTcp,
}

#[derive(Clone)]
pub(super) struct Request {
    framing: Framing,
    pub(super) bytes: Vec<u8>,
    /// The addresses that the request reads, if it is a read.
    pub(super) span: Option<Span>,
}

impl Request {
    fn new(device: &Device, bytes: Vec<u8>, span: Option<Span>) -> Self {
        let tcp = if device.checks_header { Framing::Tcp } else { Framing::LenientTcp };
        Self { framing: if device.endpoint.is_rtu() { Framing::Rtu } else { tcp }, bytes, span }
    }

    pub(super) fn read(device: &Device, span: Span, transaction: u16) -> Self {
        let generate = match span.table {
            Table::Coil => ModbusRequest::generate_get_coils,
            Table::Discrete => ModbusRequest::generate_get_discretes,
            Table::Holding => ModbusRequest::generate_get_holdings,
            Table::Input => ModbusRequest::generate_get_inputs,
        };

        let mut bytes = Vec::new();
        generate(&mut codec(device, transaction), span.first, span.count(), &mut bytes)
            .expect("a read fits into a frame");
        Self::new(device, bytes, Some(span))
    }

    /// Returns a request without an effect, whose response does not resemble that of this read.
    ///
    /// Each failure switches between function 8 and a read. TCP starts with the read, because function 8 is rare there.
    pub(super) fn barrier(&self, device: &Device, failures: u32, transaction: u16) -> Self {
        let prefers_read = failures.is_multiple_of(2) != self.is_rtu();
        if let Some(span) = self.span.filter(|_| prefers_read).and_then(|span| other_shape(device, span)) {
            return Self::read(device, span, transaction);
        }

        let body = [&[device.unit][..], &RETURN_QUERY_DATA].concat();
        let with_header = || [&transaction.to_be_bytes()[..], &[0, 0, 0, 6], &body].concat();
        Self::new(device, if self.is_rtu() { with_crc(&body) } else { with_header() }, None)
    }

    /// Returns an RTU read from a unit that is not in use.
    pub(super) fn echo_test(device: &Device, unit: u8) -> Self {
        Self::new(device, with_crc(&[unit, 3, 0, 0, 0, 1]), Some(Span { table: Table::Holding, first: 0, last: 0 }))
    }

    pub(super) fn write(write: &Write, transaction: u16) -> Self {
        let register = &write.device.registers[write.register];
        let address = register.address;

        let mut codec = codec(&write.device, transaction);
        let mut bytes = Vec::new();
        let generated = match (register.table, write.device.write_function, &write.words[..]) {
            (Table::Coil, WriteFunction::Single, &[word]) => codec.generate_set_coil(address, word != 0, &mut bytes),
            (Table::Coil, _, &[word]) => codec.generate_set_coils_bulk(address, &[word != 0], &mut bytes),
            (_, WriteFunction::Single, &[word]) => codec.generate_set_holding(address, word, &mut bytes),
            (_, _, words) => codec.generate_set_holdings_bulk(address, words, &mut bytes),
        };

        generated.expect("the map limits a value to one frame");
        Self::new(&write.device, bytes, None)
    }

    pub(super) fn is_rtu(&self) -> bool {
        self.framing == Framing::Rtu
    }

    /// Returns the request from its unit onwards.
    pub(super) fn body(&self) -> &[u8] {
        if self.is_rtu() { &self.bytes } else { &self.bytes[TCP_HEADER..] }
    }

    pub(super) fn function(&self) -> u8 {
        self.body()[1]
    }

    /// Returns the bytes that follow the unit in a normal response, as far as the request determines them.
    pub(super) fn signature(&self) -> Vec<u8> {
        match self.span {
            Some(span) => vec![self.function(), data_length(span) as u8],
            // The response repeats the function, the address and the value or quantity.
            None => self.body()[1..6].to_vec(),
        }
    }

    /// Returns the number of bytes by which a frame is longer than on a serial line.
    pub(super) fn overhead(&self) -> usize {
        if self.is_rtu() { 0 } else { TCP_HEADER - CRC }
    }

    /// Returns the length of a normal response on a serial line.
    pub(super) fn response_length(&self) -> usize {
        self.span.map_or(6, |span| 3 + data_length(span)) + CRC
    }

    /// Returns the response if `received` contains all of it. Noise and the frames of other requests are skipped.
    pub(super) fn find_response(&self, received: &[u8]) -> Option<Response> {
        match self.framing {
            Framing::Rtu => self.find_rtu(received),
            Framing::Tcp => self.find_tcp(received),
            Framing::LenientTcp => self.find_lenient(received).map(|body| self.decode(body)),
        }
    }

    /// Returns the unit ID of the TCP frame that would be the response if its header were ignored.
    pub(super) fn sender(&self, received: &[u8]) -> Option<u8> {
        self.find_lenient(received).filter(|_| !self.is_rtu()).map(|body| body[0])
    }

    fn find_tcp(&self, mut received: &[u8]) -> Option<Response> {
        loop {
            let &[_, _, 0, 0, 0, length] = received.first_chunk::<TCP_HEADER>()? else {
                return Some(Err(Failure::Invalid));
            };

            let frame = received.split_off(..TCP_HEADER + usize::from(length))?;
            if frame[..2] == self.bytes[..2] {
                let body = &frame[TCP_HEADER..];
                let matches = self.body_length(body) == Some(body.len()) && body[0] == self.body()[0];
                return Some(if matches { self.decode(body) } else { Err(Failure::Invalid) });
            }
        }
    }

    /// Finds the body of a TCP frame by its transaction ID, its protocol ID and its signature.
    fn find_lenient<'a>(&self, received: &'a [u8]) -> Option<&'a [u8]> {
        (0..received.len()).filter(|&start| received[start..].starts_with(&self.bytes[..4])).find_map(|start| {
            let body = received.get(start + TCP_HEADER..)?;
            body.get(..self.body_length(body)?)
        })
    }

    /// Finds a frame by its content, because USB adapters and the scheduler hide the pauses that delimit RTU frames.
    fn find_rtu(&self, received: &[u8]) -> Option<Response> {
        for start in (0..received.len()).filter(|&start| received[start] == self.bytes[0]) {
            let rest = &received[start..];
            let Some(length) = self.body_length(rest) else { continue };

            // An incomplete frame ends the search, because its data could resemble a shorter frame.
            if rest.get(..length + CRC)? == with_crc(&rest[..length]) {
                return Some(self.decode(&rest[..length]));
            }
        }
        None
    }

    /// Returns the length from the unit to the end of the data, if `body` starts like a response from any unit.
    fn body_length(&self, body: &[u8]) -> Option<usize> {
        if *body.get(1)? == self.function() | EXCEPTION {
            return Some(MIN_RESPONSE - CRC);
        }

        body[1..].starts_with(&self.signature()).then(|| self.response_length() - CRC)
    }

    fn decode(&self, body: &[u8]) -> Response {
        if body[1] & EXCEPTION != 0 {
            return Err(Failure::Exception(body[2]));
        }

        let data = &body[3..];
        let bit = |index: u16| u16::from((data[usize::from(index / 8)] >> (index % 8)) & 1);
        Ok(match self.span {
            Some(span) if span.table.holds_bits() => (0..span.count()).map(bit).collect(),
            Some(_) => value::words(data),
            None => Vec::new(),
        })
    }
}

/// Returns listed addresses whose response differs from that for `span`. Some devices reject a part of a value.
fn other_shape(device: &Device, span: Span) -> Option<Span> {
    let values = device.registers.iter().filter(|register| register.is_readable).map(Span::from_register);
    let parts = values.clone().filter(|&value| span.contains(value));

    let mut candidates = parts.chain(values).chain([Span { last: span.first, ..span }]);
    candidates.find(|&other| other.table != span.table || data_length(other) != data_length(span))
}

fn data_length(span: Span) -> usize {
    usize::from(if span.table.holds_bits() { span.count().div_ceil(8) } else { 2 * span.count() })
}

pub(crate) fn with_crc(body: &[u8]) -> Vec<u8> {
    let shift = |crc: u16, _| (crc >> 1) ^ ((crc & 1) * 0xa001);
    let crc = body.iter().fold(0xffff, |crc, &byte| (0..8).fold(crc ^ u16::from(byte), shift));
    [body, &crc.to_le_bytes()].concat()
}

/// Formats bytes for a log or a trace, up to the length of the longest frame.
pub(super) fn hex(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.iter().take(260).map(|byte| format!("{byte:02x}")).collect();
    pairs.join(" ") + if pairs.len() < bytes.len() { " ..." } else { "" }
}

fn codec(device: &Device, transaction: u16) -> ModbusRequest {
    if device.endpoint.is_rtu() {
        ModbusRequest::new(device.unit, ModbusProto::Rtu)
    } else {
        ModbusRequest::new_tcp_udp(device.unit, transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::device;

    fn request(endpoint: &str, last: u16) -> Request {
        let device = device(&format!("name: d, {endpoint}, registers: [{{name: r, table: holding, address: 0}}]"));
        Request::read(&device, Span { table: Table::Holding, first: 0, last }, 7)
    }

    #[test]
    fn damaged_rtu_frames_are_ignored() {
        let request = request("serial: bus", 0);
        let frame = with_crc(&[1, 3, 2, 0, 42]);
        assert_eq!(request.find_response(&frame), Some(Ok(vec![42])));

        for bit in 0..8 * frame.len() {
            let mut damaged = frame.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(request.find_response(&damaged), None);
            assert_eq!(request.find_response(&frame[..bit / 8]), None);
        }
    }

    #[test]
    fn foreign_rtu_frames_are_skipped() {
        let request = request("serial: bus", 0);
        for foreign in [&[2, 3, 2, 0, 9][..], &[1, 4, 2, 0, 9], &[1, 3, 4, 0, 9, 0, 9], &[1, 0x84, 2], &[0]] {
            let received = [with_crc(foreign), with_crc(&[1, 3, 2, 0, 42])].concat();
            assert_eq!(request.find_response(&received), Some(Ok(vec![42])));
        }
    }

    #[test]
    fn tcp_response_must_match_its_request() {
        let request = request("tcp: h", 0);
        let frame = |id, body: &[u8]| [&[0, id, 0, 0, 0, body.len() as u8], body].concat();

        let received = [frame(6, &[1, 3, 2, 0, 9]), frame(7, &[1, 3, 2, 0, 42])].concat();
        assert_eq!(request.find_response(&received), Some(Ok(vec![42])));
        assert!((0..received.len()).all(|length| request.find_response(&received[..length]).is_none()));

        for body in [&[2, 3, 2, 0, 9][..], &[1, 4, 2, 0, 9], &[1, 3, 2, 0], &[1, 3, 4, 0, 9, 0, 9], &[1, 0x83], &[]] {
            assert_eq!(request.find_response(&frame(7, body)), Some(Err(Failure::Invalid)));
        }
        for code in 0..=255 {
            assert_eq!(request.find_response(&frame(7, &[1, 0x83, code])), Some(Err(Failure::Exception(code))));
        }
    }

    #[test]
    fn wrong_header_is_recognised_and_can_be_accepted() {
        for (length, unit) in [(4, 1), (6, 1), (5, 255)] {
            let frame = [0, 7, 0, 0, 0, length, unit, 3, 2, 0, 42];
            assert_eq!(request("tcp: h", 0).sender(&frame), Some(unit));

            let lenient = request("tcp: h, checkHeader: false", 0);
            assert_eq!(lenient.find_response(&frame), Some(Ok(vec![42])));
            assert_eq!(lenient.find_response(&[&[0, 6], &frame[2..]].concat()), None);
        }
    }

    #[test]
    fn largest_frames_are_supported() {
        let body = [&[1, 3, 250][..], &[1; 250]].concat();
        let words = Some(Ok(vec![0x0101; 125]));
        assert_eq!(request("serial: bus", 124).find_response(&with_crc(&body)), words);
        assert_eq!(request("tcp: h", 124).find_response(&[&[0, 7, 0, 0, 0, 253], &body[..]].concat()), words);

        for (endpoint, length) in [("serial: bus", 255), ("tcp: h", 259)] {
            let device = device(&format!("name: d, {endpoint}, registers: [{{name: r, table: holding, address: 0}}]"));
            let write = Write {
                device,
                register: 0,
                words: vec![0; 123],
                reply: Default::default(),
                expires: Default::default(),
            };
            assert_eq!(Request::write(&write, 1).bytes.len(), length);
        }
    }
}
