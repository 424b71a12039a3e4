//! Encodes a request, and finds its response among the received bytes.
//!
//! rmodbus builds the frames and verifies the CRC and the transaction ID. It does not compare a response's length, or
//! the address that a write confirms, with the request, so this module does.

use rmodbus::ModbusProto;
use rmodbus::client::ModbusRequest;

use super::plan::Block;
use super::{Failure, Write};
use crate::map::{Device, Endpoint, Table, WriteFunction};
use crate::value;

/// Length of a TCP frame's header before the unit: the transaction ID, the protocol ID and the length.
const TCP_HEADER: usize = 6;
const CRC: usize = 2;

/// The bit that marks the function code of an exception response.
const EXCEPTION: u8 = 0x80;

/// The words that were read, which is none for a write.
pub(super) type Response = Result<Vec<u16>, Failure>;

pub(super) struct Request {
    codec: ModbusRequest,
    pub(super) bytes: Vec<u8>,
    /// The table that the request reads, or `None` for a write.
    reads: Option<Table>,
}

impl Request {
    pub(super) fn read(device: &Device, block: &Block, transaction: u16) -> Self {
        let generate = match block.table {
            Table::Coil => ModbusRequest::generate_get_coils,
            Table::Discrete => ModbusRequest::generate_get_discretes,
            Table::Holding => ModbusRequest::generate_get_holdings,
            Table::Input => ModbusRequest::generate_get_inputs,
        };

        let mut codec = codec(device, transaction);
        let mut bytes = Vec::new();
        generate(&mut codec, block.first, block.last - block.first + 1, &mut bytes).expect("a read fits into a frame");
        Self { codec, bytes, reads: Some(block.table) }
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
        Self { codec, bytes, reads: None }
    }

    /// Returns the response if `received` contains all of it. Noise and the frames of other requests are skipped.
    pub(super) fn find_response(&self, received: &[u8]) -> Option<Response> {
        match self.codec.proto {
            ModbusProto::TcpUdp => self.find_tcp(received),
            _ => self.find_rtu(received),
        }
    }

    fn find_tcp(&self, mut received: &[u8]) -> Option<Response> {
        loop {
            let &[_, _, 0, 0, 0, length] = received.first_chunk::<TCP_HEADER>()? else {
                return Some(Err(Failure::Invalid));
            };

            let frame = received.split_off(..TCP_HEADER + usize::from(length))?;
            if frame[..2] == self.bytes[..2] {
                let body = &frame[TCP_HEADER..];
                let matches = self.body_length(&self.bytes[TCP_HEADER..], body) == Some(body.len());
                return Some(if matches { self.decode(frame, body) } else { Err(Failure::Invalid) });
            }
        }
    }

    /// Finds a frame by its content, because USB adapters and the scheduler hide the pauses that delimit RTU frames.
    fn find_rtu(&self, received: &[u8]) -> Option<Response> {
        for start in 0..received.len() {
            let rest = &received[start..];
            let Some(length) = self.body_length(&self.bytes, rest) else { continue };

            // An incomplete frame ends the search, because its data could resemble a shorter frame.
            let response = self.decode(rest.get(..length + CRC)?, &rest[..length]);
            if response != Err(Failure::Invalid) {
                return Some(response);
            }
        }
        None
    }

    /// Returns the length from the unit to the end of the data, if `body` starts like a response to `request`.
    fn body_length(&self, request: &[u8], body: &[u8]) -> Option<usize> {
        if body.starts_with(&[request[0], request[1] | EXCEPTION]) {
            return Some(3);
        }

        // The response to a write repeats the unit, the function, the address and the value or quantity.
        let Some(table) = self.reads else { return body.starts_with(&request[..6]).then_some(6) };

        let bytes = if table.holds_bits() { self.codec.count.div_ceil(8) } else { 2 * self.codec.count };
        body.starts_with(&[request[0], request[1], bytes as u8]).then_some(3 + usize::from(bytes))
    }

    fn decode(&self, frame: &[u8], body: &[u8]) -> Response {
        use rmodbus::ErrorKind::{FrameBroken, FrameCRCError};

        match self.codec.parse_ok(frame) {
            Err(FrameBroken | FrameCRCError) => return Err(Failure::Invalid),
            Err(_) => return Err(Failure::Exception(body[2])),
            Ok(()) => {}
        }

        let data = &body[3..];
        let bit = |index: u16| u16::from((data[usize::from(index / 8)] >> (index % 8)) & 1);
        Ok(match self.reads {
            Some(table) if table.holds_bits() => (0..self.codec.count).map(bit).collect(),
            Some(_) => value::words(data),
            None => Vec::new(),
        })
    }
}

fn codec(device: &Device, transaction: u16) -> ModbusRequest {
    match device.endpoint {
        Endpoint::Serial(_) => ModbusRequest::new(device.unit, ModbusProto::Rtu),
        Endpoint::Tcp(_) => ModbusRequest::new_tcp_udp(device.unit, transaction),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::tests::with_crc;
    use crate::map::tests::device;

    fn request(endpoint: &str, last: u16) -> Request {
        let device = device(&format!("name: d, {endpoint}, registers: [{{name: r, table: holding, address: 0}}]"));
        Request::read(&device, &Block { last, ..Block::from_register(&device, 0) }, 7)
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
    fn largest_frames_are_supported() {
        let body = [&[1, 3, 250][..], &[1; 250]].concat();
        let words = Some(Ok(vec![0x0101; 125]));
        assert_eq!(request("serial: bus", 124).find_response(&with_crc(&body)), words);
        assert_eq!(request("tcp: h", 124).find_response(&[&[0, 7, 0, 0, 0, 253], &body[..]].concat()), words);

        for (endpoint, length) in [("serial: bus", 255), ("tcp: h", 259)] {
            let device = device(&format!("name: d, {endpoint}, registers: [{{name: r, table: holding, address: 0}}]"));
            let write = Write { device, register: 0, words: vec![0; 123], id: None, expires: Default::default() };
            assert_eq!(Request::write(&write, 1).bytes.len(), length);
        }
    }
}
