//! Simulated CAN buses. Frames are written as by `candump -L`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use husk_engine::can::{ErrorCode, Filter, Frame, FrameKind, Socket};
use husk_engine::{Hardware, can};
use husk_util::hex;

use super::Endpoint;
use super::link::{self, Link, Listener};
use super::monitor::Monitor;
use super::wire::{Wire, transfer_time};
use crate::host::peripherals::can::{CanSettings, Setup, Timing};

/// The default `txqueuelen` of a CAN interface.
const TRANSMIT_QUEUE: usize = 10;
/// About as many frames as fit into the receive buffer of a real socket.
const RECEIVE_QUEUE: usize = 256;
/// The frames by which a script can be ahead of the bus. It is then slowed down, which also delays its replies.
const MAX_BACKLOG: usize = 8192;
/// The bits of a standard frame besides its data, and the further ones of an extended frame.
const FRAME_BITS: usize = 47;
const EXTENDED_BITS: usize = 20;
/// The timing of a bus whose entry has no `bitRate`.
const FASTEST: Timing = Timing { bit_rate: 1_000_000, data_bit_rate: Some(8_000_000), restart_ms: 100 };

pub(super) fn open(endpoint: &Endpoint, settings: &CanSettings) -> Result<Hardware, String> {
    let timing = match settings.setup() {
        Setup::Controller(timing) => timing,
        Setup::External | Setup::Virtual => FASTEST,
    };
    let permissions = settings.permissions();

    let state = Arc::new(Monitor::<State>::default());
    state.lock().filters.clone_from(&permissions.receive);
    let controller = Arc::new(Controller { timing, state, outgoing: Wire::default(), incoming: Wire::default() });

    let link = endpoint.connect(Some(controller.clone()))?;
    Ok(can::hardware(Bus { link, controller }, permissions))
}

struct Controller {
    timing: Timing,
    state: Arc<Monitor<State>>,
    outgoing: Wire,
    incoming: Wire,
}

#[derive(Default)]
struct State {
    filters: Vec<Filter>,
    received: VecDeque<Result<Frame, ErrorCode>>,
    /// Whether frames have been dropped since the last one in the queue.
    has_gap: bool,
    /// The time at which the controller returns from its last bus-off.
    restarts_at: Option<Instant>,
    is_closed: bool,
}

impl State {
    fn queue(&mut self, result: Result<Frame, ErrorCode>) {
        if self.received.len() >= RECEIVE_QUEUE {
            self.has_gap = true;
            return;
        }

        // Linux reports a gap with the first frame after it.
        if std::mem::take(&mut self.has_gap) {
            self.received.push_back(Err(ErrorCode::Overrun));
        }
        self.received.push_back(result);
    }

    fn is_bus_off(&self) -> bool {
        self.restarts_at.is_some_and(|at| Instant::now() < at)
    }
}

impl Controller {
    /// Returns the time that a frame takes, or `None` if it is an FD frame on a classic bus.
    fn frame_time(&self, frame: &Frame) -> Option<Duration> {
        let Timing { bit_rate, data_bit_rate, .. } = self.timing;
        let data_rate = match frame.kind {
            FrameKind::Data | FrameKind::Remote => bit_rate,
            FrameKind::Fd => data_bit_rate.and(Some(bit_rate))?,
            FrameKind::FdBitRateSwitch => data_bit_rate?,
        };

        let overhead = FRAME_BITS + if frame.extended { EXTENDED_BITS } else { 0 };
        Some(transfer_time(overhead, bit_rate) + transfer_time(8 * frame.data.len(), data_rate))
    }
}

impl Listener for Controller {
    fn receive(&self, verb: &str, argument: &str) -> Result<(), &'static str> {
        let state = self.state.clone();
        if verb == "bus-off" {
            let restart = Duration::from_millis(self.timing.restart_ms.into());
            let deliver = move || {
                let mut state = state.update();
                state.restarts_at = Some(Instant::now() + restart);
                state.queue(Err(ErrorCode::BusOff));
            };
            self.incoming.push(1, Duration::ZERO, Box::new(deliver));
            return Ok(());
        }

        let frame = decode(argument).filter(|frame| verb == "frame" && frame.is_valid());
        let frame = frame.ok_or("a reply, `bus-off`, or a frame such as `frame 123#0102`")?;
        let time = self.frame_time(&frame).ok_or("a classic frame, because the bus has no dataBitRate")?;

        let deliver = move || {
            let mut state = state.update();
            if frame.matches(&state.filters) && !state.is_bus_off() {
                state.queue(Ok(frame));
            }
        };
        self.incoming.wait_below(MAX_BACKLOG);
        self.incoming.push(1, time, Box::new(deliver));
        Ok(())
    }

    fn close(&self) {
        self.state.update().is_closed = true;
        self.incoming.cut();
        self.outgoing.cut();
    }
}

struct Bus {
    link: Arc<Link>,
    controller: Arc<Controller>,
}

#[async_trait::async_trait]
impl Socket for Bus {
    fn try_receive(&self) -> Result<Option<Frame>, ErrorCode> {
        let mut state = self.controller.state.lock();
        if state.is_closed { Err(ErrorCode::Closed) } else { state.received.pop_front().transpose() }
    }

    async fn changed(&self) {
        let has_news = |state: &State| state.is_closed || !state.received.is_empty();
        poll_fn(|context| self.controller.state.poll(context, &has_news).map(drop)).await;
    }

    fn try_send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        let Controller { state, outgoing, .. } = &*self.controller;
        let time = self.controller.frame_time(frame).ok_or(ErrorCode::NoFd)?;
        if self.link.is_closed() {
            return Err(ErrorCode::Closed);
        }
        if state.lock().is_bus_off() {
            return Err(ErrorCode::BusOff);
        }
        // One more frame is in the controller.
        if outgoing.size() > TRANSMIT_QUEUE {
            return Err(ErrorCode::QueueFull);
        }

        let connection = self.link.share();
        let request = format!("frame {}", encode(frame));
        outgoing.push(1, time, Box::new(move || drop(connection.call(&request))));
        Ok(())
    }

    fn set_filters(&self, filters: &[Filter]) -> Result<(), ErrorCode> {
        self.controller.state.lock().filters = filters.to_vec();
        Ok(())
    }
}

impl Drop for Bus {
    fn drop(&mut self) {
        self.controller.outgoing.drain_before_closing();
    }
}

fn encode(frame: &Frame) -> String {
    let id = if frame.extended { format!("{:08x}", frame.id) } else { format!("{:03x}", frame.id) };
    let data = hex(&frame.data);

    match frame.kind {
        FrameKind::Data => format!("{id}#{data}"),
        FrameKind::Remote => format!("{id}#R{}", frame.data.len()),
        FrameKind::Fd => format!("{id}##0{data}"),
        FrameKind::FdBitRateSwitch => format!("{id}##1{data}"),
    }
}

fn decode(text: &str) -> Option<Frame> {
    let (id, rest) = text.split_once('#')?;
    let (kind, data) = match rest.as_bytes() {
        [b'R'] => (FrameKind::Remote, Vec::new()),
        [b'R', length @ b'0'..=b'8'] => (FrameKind::Remote, vec![0; (length - b'0').into()]),
        [b'#', flags, ..] => {
            let has_switch = char::from(*flags).to_digit(16)? & 1 == 1;
            (if has_switch { FrameKind::FdBitRateSwitch } else { FrameKind::Fd }, link::bytes(&rest[2..])?)
        }
        _ => (FrameKind::Data, link::bytes(rest)?),
    };

    let extended = matches!(id.len(), 3 | 8).then(|| id.len() == 8)?;
    Some(Frame { id: u32::from_str_radix(id, 16).ok()?, extended, kind, data })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_keep_their_text() {
        for text in ["123#0102", "001#", "18fef100#ff", "7ff#R2", "123##0aa", "00000001##1aabb"] {
            assert_eq!(decode(text).as_ref().map(encode).as_deref(), Some(text));
        }
        for text in ["", "12#00", "123", "123#0", "123#R9", "123##", "123##é0", "xyz#00"] {
            assert!(decode(text).is_none(), "{text}");
        }
    }

    #[test]
    fn overrun_precedes_the_first_frame_after_a_gap() {
        let mut state = State::default();
        let frame = |id: usize| Ok(Frame { id: id as u32, extended: false, kind: FrameKind::Data, data: Vec::new() });
        (0..300).for_each(|id| state.queue(frame(id)));
        assert_eq!(state.received.drain(..).count(), RECEIVE_QUEUE);

        state.queue(frame(300));
        let results = Vec::from_iter(state.received.into_iter().map(|result| result.map(|frame| frame.id)));
        assert_eq!(results, [Err(ErrorCode::Overrun), Ok(300)]);
    }
}
