//! Tests of CAN buses, of draining a serial port and of poll files, against fakes.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use husk_core::io::Outcome;
use husk_engine::can::{ErrorCode, Filter, Frame, FrameKind, Permissions, Socket};
use husk_engine::{Peripheral, PeripheralKind, can, serial_with_hang_up};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Notify;

use crate::it::devices::{KINDS, assert_fails, config, run, wait_until};
use crate::it::fakes::serial;
use crate::it::support::{start, text};

/// The other nodes of a bus. It records the filters without applying them, as if all frames had been queued earlier.
#[derive(Clone, Default)]
struct Bus(Arc<(Mutex<State>, Notify)>);

#[derive(Default)]
struct State {
    incoming: VecDeque<Result<Frame, ErrorCode>>,
    sent: Vec<Frame>,
    send_errors: VecDeque<ErrorCode>,
    /// The ID and the mask of the filters that were set since the bus was last opened.
    filters: Vec<(u32, u32)>,
    problem: Option<String>,
}

impl Bus {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().expect("a lock")
    }

    fn deliver(&self, results: impl IntoIterator<Item = Result<Frame, ErrorCode>>) {
        self.state().incoming.extend(results);
        self.0.1.notify_one();
    }

    /// Returns the peripheral `bus`, which may receive and send the frames that match `permitted`.
    fn peripheral(&self, permitted: &[Filter]) -> [Peripheral; 1] {
        let permissions = Permissions { receive: permitted.to_vec(), send: permitted.to_vec() };
        let opened = self.clone();
        let checked = self.clone();
        let open = move || {
            opened.state().filters.clear();
            Ok(can::hardware(opened.clone(), permissions.clone()))
        };
        [Peripheral::with_probe(PeripheralKind::Can, "bus", open, move || {
            checked.state().problem.clone().map_or(Ok(()), Err)
        })]
    }
}

#[async_trait::async_trait]
impl Socket for Bus {
    fn try_receive(&self) -> Result<Option<Frame>, ErrorCode> {
        self.state().incoming.pop_front().transpose()
    }

    async fn changed(&self) {
        self.0.1.notified().await;
    }

    fn try_send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        let mut state = self.state();
        if let Some(error) = state.send_errors.pop_front() {
            return Err(error);
        }
        state.sent.push(frame.clone());
        Ok(())
    }

    fn set_filters(&self, filters: &[Filter]) -> Result<(), ErrorCode> {
        self.state().filters = filters.iter().map(|filter| (filter.id, filter.mask)).collect();
        Ok(())
    }
}

const PERMITTED: [Filter; 1] = [Filter { id: 0x100, mask: 0x700, extended: false }];

fn frame(id: u32) -> Frame {
    Frame { id, extended: false, kind: FrameKind::Data, data: vec![1] }
}

#[tokio::test]
async fn every_frame_format_is_sent_and_received() {
    let long = format!("1FFFFFFF##1{}", "A5".repeat(64));
    let frames = ["123#0102", "00000123#", "7FF#R2", "001##0010203040506070809101112", &long];
    for kind in KINDS {
        let bus = Bus::default();
        let devices = bus.peripheral(&Filter::ALL);
        bus.state().send_errors.extend([ErrorCode::QueueFull; 2]);
        assert_eq!(run(kind, &devices, &[&["can-send", "bus"], &frames[..]].concat()).await.1, Outcome::Code(0));

        let sent = std::mem::take(&mut bus.state().sent);
        let summary: Vec<_> =
            sent.iter().map(|frame| (frame.id, frame.extended, frame.kind, frame.data.len())).collect();
        let expected = [
            (0x123, false, FrameKind::Data, 2),
            (0x123, true, FrameKind::Data, 0),
            (0x7ff, false, FrameKind::Remote, 2),
            (1, false, FrameKind::Fd, 12),
            (0x1fff_ffff, true, FrameKind::FdBitRateSwitch, 64),
        ];
        assert_eq!(summary, expected, "{kind}");

        bus.deliver(sent.into_iter().map(Ok));
        assert_eq!(run(kind, &devices, &["can-receive", "bus", "5", "1m"]).await.0, frames, "{kind}");
    }
}

#[tokio::test]
async fn guest_cannot_widen_its_permissions() {
    let bus = Bus::default();
    let devices = bus.peripheral(&PERMITTED);
    for forbidden in ["200#01", "00000100#01", "200#R1"] {
        assert_fails(&devices, &["can-send", "bus", forbidden], "CAN ID is not permitted").await;
    }
    assert!(bus.state().sent.is_empty());
    assert_fails(&devices, &["send", "bus", "text"], "serial.husk.dev/bus: the container doesn't claim it").await;

    for kind in KINDS {
        bus.deliver([0x201, 0x102, 0x111].map(frame).map(Ok));
        let (output, _) = run(kind, &devices, &["can-receive", "bus", "1", "1m", "001:00F", "200:700"]).await;
        assert_eq!(output, ["111#01"], "{kind}");
        assert_eq!(bus.state().filters, [(0x101, 0x70f)], "{kind}");
    }
}

#[tokio::test]
async fn handle_reports_outages_and_keeps_its_filters() {
    for kind in KINDS {
        let bus = Bus::default();
        let devices = bus.peripheral(&Filter::ALL);
        let (container, log) = start(config(kind, &devices, &["can-receive", "bus", "1", "1m", "105:7FF"])).await;
        wait_until("the filters are set", || !bus.state().filters.is_empty()).await;

        bus.state().problem = Some("bus-off".into());
        wait_until("the check of a claimed bus fails", || devices[0].probe().is_err()).await;

        let errors = [ErrorCode::BusOff, ErrorCode::Overrun, ErrorCode::Closed].map(Err);
        bus.deliver(errors.into_iter().chain([0x104, 0x105].map(frame).map(Ok)));
        assert_eq!(container.wait().await, Outcome::Code(0), "{kind}");

        let output = text(&log).join("\n");
        for expected in ["is bus-off", "frames were lost", "down or unplugged", "105#01"] {
            assert!(output.contains(expected), "{kind}: {output}");
        }
        assert_eq!(bus.state().filters, [(0x105, 0x7ff)], "{kind}");
    }
}

#[tokio::test]
async fn poll_waits_for_bus_and_port_without_consuming_input() {
    let bus = Bus::default();
    let [can] = bus.peripheral(&Filter::ALL);
    let (port, mut peer) = serial("port");
    let args = "poll can.husk.dev/bus 10ms poll serial.husk.dev/port 10ms \
                poll can.husk.dev/bus 1m can-receive bus 1 0s poll serial.husk.dev/port 1m receive port 2 0s";
    let (container, log) = start(config("device-tool", &[can, port], &Vec::from_iter(args.split(' ')))).await;

    wait_until("both polls time out", || text(&log).len() >= 2).await;
    bus.deliver([Ok(frame(7))]);
    wait_until("the frame is received", || text(&log).len() >= 4).await;
    peer.write_all(b"OK").await.expect("written");

    container.wait().await;
    assert_eq!(text(&log), ["timeout", "timeout", "ready", "007#01", "ready", "OK"]);
}

#[tokio::test]
async fn flush_waits_for_the_drain_and_reports_a_hang_up() {
    for kind in KINDS {
        let drains = Arc::new(AtomicUsize::new(0));
        let unplugged = Arc::new(Notify::new());
        let shared = (drains.clone(), unplugged.clone());
        let port = Peripheral::new(PeripheralKind::Serial, "port", move || {
            let (drains, unplugged) = shared.clone();
            let stream = tokio::io::join(tokio::io::empty(), tokio::io::sink());
            let hang_up = async move { unplugged.notified().await };

            // Flow control holds back the output from the second drain on.
            Ok(serial_with_hang_up(
                stream,
                hang_up,
                Box::new(move || match drains.fetch_add(1, Ordering::SeqCst) {
                    0 => Box::pin(std::future::ready(Ok(()))),
                    _ => Box::pin(std::future::pending()),
                }),
            ))
        });

        let args = ["send", "port", "a", "flush", "port", "say", "first", "flush", "port", "say", "second"];
        let (container, log) = start(config(kind, &[port], &args)).await;
        wait_until("the second drain starts", || drains.load(Ordering::SeqCst) == 2).await;
        unplugged.notify_one();

        assert_eq!(container.wait().await, Outcome::Code(1), "{kind}");
        assert_eq!(text(&log), ["first", "device-tool: serial port closed"], "{kind}");
    }
}
