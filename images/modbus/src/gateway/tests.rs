//! The duties and the stop of a gateway with one TCP meter, in virtual time.

use std::cell::{Cell, RefCell};

use mqtt_bridge::simulation::Simulation;
use mqtt_client::link::Link;
use mqtt_client::link::fake::FakeLink;

use super::*;
use crate::map::tests::device;

const TICK: Duration = Duration::from_millis(50);

/// The reaction of the meter, which has the addresses below 100.
#[derive(Clone, Copy)]
enum Meter {
    Responding,
    /// It ignores the addresses that it lacks.
    Terse,
    Silent,
    /// A gateway in front of it responds with exception 11.
    BehindGateway,
}

struct Bench {
    now: Cell<Duration>,
    meter: Cell<Meter>,
    wire: FakeLink,
    /// The bridge, or `None` if its port is closed.
    bridge: Option<RefCell<Simulation>>,
}

impl Bench {
    fn respond(&self) {
        let sent = std::mem::take(&mut self.wire.borrow_mut().sent);
        let [high, low, _, _, _, _, unit, function, _, first, _, count] = sent[..] else { return };

        let body = match self.meter.get() {
            Meter::Silent => return,
            Meter::BehindGateway => vec![function | 0x80, 11],
            _ if function != 3 => vec![function | 0x80, 1],
            _ if first < 100 => [vec![function, 2 * count], vec![0; 2 * usize::from(count)]].concat(),
            Meter::Terse => return,
            Meter::Responding => vec![function | 0x80, 2],
        };
        let header = [high, low, 0, 0, 0, body.len() as u8 + 1, unit];
        self.wire.borrow_mut().incoming.extend([&header[..], &body].concat());
    }
}

impl Host for Bench {
    fn uptime(&self) -> Duration {
        self.now.get()
    }

    fn wall(&self) -> Duration {
        self.now.get()
    }

    fn link(&self, endpoint: &Endpoint) -> Box<dyn Link> {
        if !endpoint.to_string().contains("mqtt-bridge") {
            return Box::new(self.wire.clone());
        }

        let closed = FakeLink::default();
        closed.borrow_mut().is_cut = true;
        self.bridge.as_ref().map_or_else(|| Box::new(closed) as Box<dyn Link>, |bridge| bridge.borrow().link())
    }

    fn wait(&self, _: &Wakeup) -> io::Result<()> {
        self.now.set(self.now.get() + TICK);
        self.respond();
        self.bridge.iter().for_each(|bridge| drop(bridge.borrow_mut().advance(self.now.get())));
        Ok(())
    }
}

struct Site {
    bench: Rc<Bench>,
    gateway: Gateway,
}

impl Site {
    fn new(meter: Meter, bridge: Option<Simulation>) -> Self {
        let bridge = bridge.map(RefCell::new);
        let bench = Rc::new(Bench { now: Cell::default(), meter: meter.into(), wire: FakeLink::default(), bridge });
        Self { gateway: Gateway::new(Settings::from_variables(&|_| None).unwrap(), bench.clone()), bench }
    }

    fn with_bridge(meter: Meter) -> Self {
        Self::new(meter, Some(Simulation::new(&[])))
    }

    /// Loads a map whose second register has this address.
    fn load(&mut self, name: &str, address: u8) {
        let registers = format!("[{{name: energy, address: 0}}, {{name: L1 voltage, address: {address}}}]");
        let fields = format!("name: {name}, tcp: meter, table: holding, interval: 1s, registers: {registers}");
        self.gateway.load(vec![device(&fields)]);
    }

    /// Runs the gateway, and returns its new reports.
    fn run(&mut self, seconds: u32) -> Vec<String> {
        let latest = |gateway: &Gateway| {
            gateway.work.reporter.reported().map(|(entries, [working, total])| format!("{entries} {working}/{total}"))
        };

        let mut reports = Vec::new();
        for _ in 0..seconds * 20 {
            let before = latest(&self.gateway);
            self.gateway.step(TICK).unwrap();
            reports.extend(latest(&self.gateway).filter(|report| before.as_ref() != Some(report)));
        }
        reports
    }
}

#[test]
fn mistyped_register_is_reported_after_its_first_poll() {
    for (meter, symptom, seconds) in [(Meter::Responding, "refused", 2), (Meter::Terse, "timeout", 10)] {
        let mut site = Site::with_bridge(meter);
        site.load("meter", 10);
        assert_eq!(site.run(2), ["map=ok meter=ok mqtt=ok 2/2"]);

        site.load("meter", 200);
        assert_eq!(site.run(seconds), [format!("map=ok meter=ok meter/L1_voltage={symptom} mqtt=ok 1/2")]);
        assert_eq!(site.run(120), [""; 0]);

        site.load("meter", 20);
        assert_eq!(site.run(10), ["map=ok meter=ok mqtt=ok 2/2"]);
    }
}

#[test]
fn end_of_an_outage_reveals_a_mistyped_register() {
    for meter in [Meter::Silent, Meter::BehindGateway] {
        let mut site = Site::with_bridge(meter);
        site.load("meter", 200);
        assert_eq!(site.run(120), ["map=ok meter=timeout mqtt=ok 0/2"]);

        site.bench.meter.set(Meter::Responding);
        assert_eq!(site.run(60), ["map=ok meter=ok meter/L1_voltage=refused mqtt=ok 1/2"]);
    }
}

#[test]
fn lost_frames_are_no_failure() {
    let mut site = Site::with_bridge(Meter::Responding);
    site.load("meter", 10);
    site.run(2);

    site.bench.meter.set(Meter::Silent);
    let reports = site.run(3);
    site.bench.meter.set(Meter::Responding);
    assert_eq!([reports, site.run(60)].concat(), [""; 0]);
}

#[test]
fn device_cannot_pass_for_the_map() {
    let mut site = Site::with_bridge(Meter::Responding);
    site.load("map", 10);
    assert_eq!(site.run(2), ["device:map=ok map=ok mqtt=ok 2/2"]);

    site.gateway.totals.is_map_rejected = true;
    assert_eq!(site.run(1), ["map=rejected 0/2"]);

    site.gateway.totals.is_map_rejected = false;
    site.gateway.load(Map::new());
    assert_eq!(site.run(1), ["map=empty 0/1"]);
}

#[test]
fn absent_broker_is_reported_and_does_not_delay_the_stop() {
    let mut site = Site::new(Meter::Responding, None);
    site.load("meter", 10);
    assert_eq!(site.run(4), ["map=ok mqtt=unreachable 0/2"]);

    let signalled = site.bench.uptime();
    site.gateway.stop().unwrap();
    assert!(site.bench.uptime() - signalled <= 4 * TICK);
    assert!(site.gateway.undelivered() > 0);
    assert_eq!(site.gateway.work.reporter.reported(), Some(("map=ok mqtt=unreachable", [0, 2])));
}

#[test]
fn denied_topic_is_a_lasting_failure() {
    let mut site = Site::new(Meter::Responding, Some(Simulation::new(&[("LOCAL_RESTRICT", "modbus/+")])));
    site.load("meter", 10);

    assert_eq!(site.run(30).last().unwrap(), "map=ok mqtt=closed 0/2");
    assert_eq!(site.run(300), [""; 0]);
}
