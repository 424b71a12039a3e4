//! Eight meters on a serial line, behind a TCP-to-RTU converter and on TCP. Times are milliseconds.

use fastrand::Rng;
use mqtt_client::link::fake::FakeLink;

use crate::bus::frame::with_crc;
use crate::map::Map;
use crate::map::tests::device;

/// The `timeout` of every meter.
pub(super) const TIMEOUT: u64 = 300;

/// Time after which the converter responds with exception 11.
const CONVERTER_TIMEOUT: u64 = 200;

/// The address of the scale factor of the value at address 30.
pub(super) const FACTOR: u64 = 34;

const LINES: [(Transport, &str, &[u8]); 4] = [
    (Transport::Serial, "serial: rs485", &[1, 2, 3]),
    (Transport::Converter, "tcp: converter", &[4, 5, 6]),
    (Transport::Tcp, "tcp: seven", &[7]),
    (Transport::Tcp, "tcp: eight", &[8]),
];

/// Returns the map. Each register is named after its address, and three of them have responses of the same shape.
pub(super) fn map(checks_header: bool) -> Map {
    let mut map = Map::new();
    for (transport, endpoint, units) in LINES {
        let header =
            if transport == Transport::Converter { format!("checkHeader: {checks_header},") } else { "".into() };
        for &unit in units {
            let mut registers = [0, 10, 20].map(|at| format!("{{name: {at}, address: {at}, type: uint64}},")).concat();
            if register_count(unit.into()) > 3 {
                registers +=
                    "{name: 30, address: 30, type: uint64, scaleFactor: 34}, {name: 34, address: 34, type: int16}";
            }

            map.push(device(&format!(
                "name: {unit}, {endpoint}, {header} unit: {unit}, table: holding, interval: 1s, timeout: {TIMEOUT}ms, \
                 registers: [{registers}]"
            )));
        }
    }
    map
}

pub(super) fn register_count(unit: u64) -> usize {
    if unit.is_multiple_of(3) { 5 } else { 3 }
}

/// Returns the unit, the address and the time that a value encodes.
pub(super) fn decode(value: u64) -> (u64, u64, u64) {
    (value / 100 % 10, value % 100, value / 1000)
}

/// Returns the content of an address. The scale factor changes every millisecond.
fn word(unit: u64, address: u64, now: u64) -> u16 {
    let decimals = (now % 3) as u16;
    if address == FACTOR {
        return decimals.wrapping_neg();
    }

    let value = now * 1000 + unit * 100 + address / 10 * 10;
    let raw = if address >= 30 { value * 10_u64.pow(decimals.into()) } else { value };
    (raw >> (48 - 16 * (address % 10))) as u16
}

/// Returns a meter's response without its framing. The meters echo, reject or ignore function 8.
fn respond(request: &[u8], now: u64) -> Option<Vec<u8>> {
    match *request {
        [unit, 3, 0, first, 0, count] => {
            let data = (first..first + count).flat_map(|address| word(unit.into(), address.into(), now).to_be_bytes());
            Some([unit, 3, 2 * count].into_iter().chain(data).collect())
        }
        [3, 8, ..] => None,
        [unit @ (2 | 6 | 8), 8, ..] => Some(vec![unit, 0x88, 1]),
        _ => Some(request.to_vec()),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Transport {
    Serial,
    /// Returns the next frame on its line under the ID of the current request, and discards frames between requests.
    Converter,
    Tcp,
}

/// A response on its way.
struct Frame {
    arrival: u64,
    transaction: [u8; 2],
    /// The connection of the request, as the number of earlier ones.
    connection: usize,
    body: Vec<u8>,
}

pub(super) struct Line {
    pub(super) endpoint: String,
    pub(super) wire: FakeLink,
    transport: Transport,
    /// The responses in the order of their arrival.
    frames: Vec<Frame>,
    /// The exception with which the converter ends its current request, unless a frame arrives first.
    pending: Option<Frame>,
    /// The time until which each unit is busy with earlier requests.
    busy_until: [u64; 9],
}

impl Line {
    pub(super) fn all() -> [Self; 4] {
        LINES.map(|(transport, endpoint, _)| Self {
            endpoint: endpoint.replace(' ', ""),
            wire: FakeLink::default(),
            transport,
            frames: Vec::new(),
            pending: None,
            busy_until: [0; 9],
        })
    }

    /// Passes a new request to its meter. One response in a hundred is lost, one is late and one is repeated.
    pub(super) fn receive(&mut self, dead_unit: Option<u8>, rng: &mut Rng, now: u64) {
        let sent = std::mem::take(&mut self.wire.borrow_mut().sent);
        let Some(&transaction) = sent.first_chunk() else { return };
        let request = if self.transport == Transport::Serial { &sent[..6] } else { &sent[6..] };
        let connection = self.wire.borrow().closes;
        let frame = |arrival, body| Frame { arrival, transaction, connection, body };

        if self.transport == Transport::Converter {
            self.pending = Some(frame(now + CONVERTER_TIMEOUT, vec![request[0], request[1] | 0x80, 11]));
        }

        let (latency, copies) = match rng.u8(..100) {
            0 => return,
            1 => (rng.u64(CONVERTER_TIMEOUT..5 * TIMEOUT), 1),
            2 => (20, 2),
            _ => (20, 1),
        };
        let busy_until = &mut self.busy_until[usize::from(request[0])];
        let sampled = now.max(*busy_until);
        let Some(body) = respond(request, sampled).filter(|_| dead_unit != Some(request[0])) else { return };
        *busy_until = sampled + latency;

        // On a serial line, a copy that arrives during the next request cannot be told from its response.
        let gap = if self.transport == Transport::Tcp { 10 } else { 0 };
        self.frames.extend((0..copies).map(|copy| frame(*busy_until + copy * gap, body.clone())));
        self.frames.sort_by_key(|frame| frame.arrival);
    }

    pub(super) fn next_arrival(&self) -> Option<u64> {
        self.frames.first().into_iter().chain(&self.pending).map(|frame| frame.arrival).min()
    }

    pub(super) fn deliver(&mut self, now: u64) {
        while self.frames.first().is_some_and(|frame| frame.arrival <= now) {
            let frame = self.frames.remove(0);
            match (self.transport, self.pending.take()) {
                (Transport::Serial, _) => self.wire.borrow_mut().incoming.extend(with_crc(&frame.body)),
                (Transport::Tcp, _) => self.send_tcp(&frame),
                (Transport::Converter, Some(pending)) => self.send_tcp(&Frame { body: frame.body, ..pending }),
                (Transport::Converter, None) => {}
            }
        }

        if let Some(exception) = self.pending.take_if(|pending| pending.arrival <= now) {
            self.send_tcp(&exception);
        }
    }

    fn send_tcp(&self, frame: &Frame) {
        let mut wire = self.wire.borrow_mut();
        if wire.closes == frame.connection {
            wire.incoming.extend([&frame.transaction[..], &[0, 0, 0, frame.body.len() as u8], &frame.body].concat());
        }
    }
}
