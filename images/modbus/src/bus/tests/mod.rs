//! Tests of a bus in virtual time, against simulated units in which each register contains its own address.
//! A value with a scale factor is always 500.

mod noise;

use std::rc::Rc;

use mqtt_client::link::fake::FakeLink;

use super::frame::with_crc;
use super::*;
use crate::map::Device;
use crate::map::tests::device;
use crate::value::Value;

const STEP_MS: u64 = 10;

/// Returns a device with two requests whose responses differ only in their data.
fn meter(unit: u8, fields: &str) -> Rc<Device> {
    let registers = "[{name: a, address: 10, writable: true}, {name: b, address: 20}]";
    device(&format!("name: d{unit}, unit: {unit}, timeout: 100ms, table: holding, {fields}, registers: {registers}"))
}

fn rtu(unit: u8) -> Rc<Device> {
    meter(unit, "serial: bus, interval: 200ms")
}

type Quirk = Box<dyn FnMut(&[u8], Vec<u8>) -> Option<Vec<u8>>>;

struct Simulation {
    bus: Bus,
    map: Map,
    wire: FakeLink,
    has_echo: bool,
    /// Changes or drops the response to a request.
    quirk: Quirk,
    /// Number of values in the readings.
    values: usize,
    /// The time of each reading.
    seconds: Vec<u64>,
    answers: Vec<Response>,
    now: u64,
    /// Responses with their arrival times. They arrive in order.
    responses: Vec<(u64, Vec<u8>)>,
    requests: Vec<Vec<u8>>,
    /// The unit of each reading without errors.
    complete: Vec<u8>,
    failures: Vec<Failure>,
    outcomes: Vec<Result<(), WriteError>>,
}

impl Simulation {
    fn new(map: Map) -> Self {
        let wire = FakeLink::default();
        let mut bus = Bus::new(map[0].endpoint.clone(), Box::new(wire.clone()));
        bus.configure(&map);
        Self {
            bus,
            map,
            wire,
            has_echo: false,
            quirk: Box::new(|_, body| Some(body)),
            values: 0,
            seconds: Vec::new(),
            answers: Vec::new(),
            now: 0,
            responses: Vec::new(),
            requests: Vec::new(),
            complete: Vec::new(),
            failures: Vec::new(),
            outcomes: Vec::new(),
        }
    }

    /// Returns a simulation in which all units have responded for half a second.
    fn running(map: Map) -> Self {
        let mut simulation = Self::new(map);
        simulation.run(500, |_| Some(0));
        simulation
    }

    /// Runs for `milliseconds`, and asserts that no value is wrong. `latency` returns a unit's time to respond.
    fn run(&mut self, milliseconds: u64, mut latency: impl FnMut(u8) -> Option<u64>) {
        self.values = 0;
        self.complete.clear();
        self.requests.clear();

        let mut wake_at = Duration::ZERO;
        for _ in 0..milliseconds / STEP_MS {
            self.now += STEP_MS;
            if self.responses.first().is_some_and(|(time, _)| *time <= self.now) {
                self.wire.borrow_mut().incoming.extend(self.responses.remove(0).1);
            }

            let now = Duration::from_millis(self.now);
            if now < wake_at && self.wire.borrow().incoming.is_empty() {
                continue;
            }

            let mut wakeup = Wakeup { descriptors: Vec::new(), timeout: Duration::MAX };
            for event in self.bus.advance(now, &mut wakeup) {
                match event {
                    Event::Reading(reading) => self.check(reading),
                    Event::Outcome(outcome) => self.outcomes.push(outcome.result),
                    Event::Answer(_, response) => self.answers.push(response),
                    Event::Trace(..) => {}
                }
            }
            wake_at = now.saturating_add(wakeup.timeout);

            let request = std::mem::take(&mut self.wire.borrow_mut().sent);
            if !request.is_empty() {
                self.respond(&request, &mut latency);
            }
        }
    }

    fn check(&mut self, reading: Reading) {
        self.seconds.push(reading.time.as_secs());
        if reading.results.iter().all(|(_, result)| result.is_ok()) {
            self.complete.push(reading.device.unit);
        }
        for (index, result) in reading.results {
            self.values += usize::from(result.is_ok());
            match result {
                Ok(Value::Float(scaled)) => assert_eq!(scaled, 500.0),
                Ok(value) => assert_eq!(value, Value::Integer(reading.device.registers[index].address.into())),
                Err(failure) => self.failures.push(failure),
            }
        }
    }

    fn respond(&mut self, frame: &[u8], latency: &mut impl FnMut(u8) -> Option<u64>) {
        if self.has_echo {
            self.wire.borrow_mut().incoming.extend(frame);
        }

        let is_tcp = matches!(self.bus.endpoint, Endpoint::Tcp(_));
        let request = if is_tcp { &frame[6..] } else { &frame[..6] };
        let body = match *request {
            [unit, 3, 0, first, 0, count] if first + count <= 100 => [unit, 3, 2 * count]
                .into_iter()
                .chain((first..first + count).flat_map(|address| [0, address]))
                .collect(),
            [unit, 3, ..] => vec![unit, 0x83, 2],
            _ => request.to_vec(),
        };

        self.requests.push(request.to_vec());
        let Some(body) = (self.quirk)(request, body) else { return };

        let response = if is_tcp { [&frame[..5], &[body.len() as u8], &body].concat() } else { with_crc(&body) };
        self.responses.extend(latency(request[0]).map(|latency| (self.now + latency, response)));
    }

    fn write(&mut self) {
        let expires = Duration::from_millis(self.now + 2000);
        self.bus.write(Write {
            device: self.map[0].clone(),
            register: 0,
            words: vec![1],
            reply: Default::default(),
            expires,
        });
    }

    fn sent_writes(&self) -> usize {
        self.requests.iter().filter(|request| request[1] == 6).count()
    }
}

#[test]
fn polls_neither_drift_nor_catch_up() {
    let mut simulation = Simulation::running(vec![rtu(1)]);
    simulation.run(20_000, |_| Some(20));
    assert_eq!(simulation.complete.len(), 100);

    simulation.now += 3_600_000;
    simulation.run(1000, |_| Some(20));
    assert_eq!(simulation.complete.len(), 6);
    assert_eq!(simulation.bus.pollers[0].counters.skipped_polls, 17_999);
}

#[test]
fn late_responses_never_become_readings() {
    let without_barrier = meter(1, "serial: bus, interval: 200ms, resync: pause");
    for device in
        [rtu(1), without_barrier, meter(1, "rtuOverTcp: h, interval: 200ms"), meter(1, "tcp: h, interval: 200ms")]
    {
        for lateness in (110..3000).step_by(30) {
            for late_requests in [0..1, 1..2, 1..3, 1..99] {
                let mut simulation = Simulation::running(vec![device.clone()]);
                let mut numbers = 0..;
                simulation.run(6000, |_| Some(if late_requests.contains(&numbers.next()?) { lateness } else { 20 }));
                assert!(simulation.bus.pollers[0].counters.timeout > 0);

                simulation.run(8000, |_| Some(20));
                assert!(!simulation.complete.is_empty(), "no recovery from {lateness} ms");
            }
        }
    }
}

#[test]
fn dead_units_leave_the_bus_to_the_others_and_recover() {
    let mut simulation = Simulation::new((1..=20).map(rtu).collect());
    simulation.run(20_000, |unit| (unit == 1).then_some(0));
    simulation.run(60_000, |unit| (unit == 1).then_some(0));
    assert!(simulation.complete.len() >= 299, "{}", simulation.complete.len());
    assert!(simulation.requests.iter().filter(|request| request[0] != 1).count() <= 120);

    simulation.run(30_000, |unit| (unit == 1 || unit == 20).then_some(0));
    assert!(simulation.complete.contains(&20));
}

#[test]
fn failed_hourly_poll_is_repeated_early() {
    let mut simulation = Simulation::new(vec![meter(1, "serial: bus, interval: 1h")]);
    simulation.run(1000, |_| None);
    simulation.run(120_000, |_| Some(0));
    assert_eq!(simulation.complete, [1]);
}

#[test]
fn rejected_address_does_not_hide_its_neighbour() {
    let fields = "name: d, tcp: h, table: holding, registers: [{name: a, address: 99}, {name: b, address: 100}]";
    let simulation = Simulation::running(vec![device(fields)]);
    assert_eq!(simulation.bus.pollers[0].latest, [Some(Ok(Value::Integer(99))), Some(Err(Failure::Exception(2)))]);
}

#[test]
fn continuous_noise_is_reported() {
    let mut simulation = Simulation::running(vec![rtu(1)]);
    simulation.responses = vec![(0, vec![0x55; 9]); 100];
    simulation.run(1000, |_| None);
    assert!(simulation.requests.is_empty() && simulation.failures.contains(&Failure::Busy));

    simulation.run(3000, |_| Some(0));
    assert!(!simulation.complete.is_empty());
}

#[test]
fn reload_waits_for_the_response_in_progress() {
    let mut simulation = Simulation::running(vec![rtu(1)]);
    simulation.run(120, |_| Some(80));
    assert!(simulation.bus.transaction.is_some());

    simulation.write();
    simulation
        .bus
        .configure(&vec![device("name: d, serial: bus, registers: [{name: c, table: holding, address: 30}]")]);
    simulation.run(1000, |_| Some(80));
    assert_eq!(simulation.complete, [1]);
    assert_eq!((simulation.values, &simulation.failures[..]), (2, &[Failure::Interrupted][..]));
    assert_eq!(simulation.sent_writes(), 0);
    assert!(matches!(simulation.outcomes[..], [Err(WriteError::Rejected(Rejection::Cancelled))]));
}

#[test]
fn unconfirmed_write_is_not_repeated() {
    let mut simulation = Simulation::running(vec![meter(1, "serial: bus, interval: 1h")]);
    simulation.write();
    simulation.write();
    simulation.run(3000, |_| None);
    assert_eq!(simulation.sent_writes(), 1);

    // The unit accepts writes again long before its next poll.
    simulation.write();
    simulation.run(3000, |_| Some(0));
    assert_eq!(simulation.sent_writes(), 1);
    assert!(matches!(
        simulation.outcomes[..],
        [Err(WriteError::Failed(Failure::Timeout)), Err(WriteError::Rejected(Rejection::Expired)), Ok(())]
    ));
}

#[test]
fn write_flood_is_bounded_and_polling_continues() {
    let mut simulation = Simulation::running(vec![rtu(1)]);
    (0..=MAX_WRITES).for_each(|_| simulation.write());
    simulation.run(600, |_| Some(0));
    assert!(matches!(simulation.outcomes[0], Err(WriteError::Rejected(Rejection::QueueFull))));
    assert!(simulation.complete.len() >= 2 && !simulation.bus.writes.is_empty());
}

#[test]
fn echo_does_not_confirm_a_write() {
    let mut simulation = Simulation { has_echo: true, ..Simulation::new(vec![rtu(1)]) };
    simulation.write();
    simulation.run(500, |_| Some(0));
    simulation.write();
    simulation.run(500, |_| None);
    assert!(matches!(simulation.outcomes[..], [Ok(()), Err(WriteError::Failed(Failure::Timeout))]));
}

#[test]
fn replaced_adapter_may_have_no_echo() {
    let mut simulation = Simulation { has_echo: true, ..Simulation::new(vec![rtu(1)]) };
    simulation.run(500, |_| Some(0));
    simulation.wire.borrow_mut().is_cut = true;
    simulation.run(500, |_| None);

    simulation.wire.borrow_mut().is_cut = false;
    simulation.has_echo = false;
    simulation.write();
    simulation.run(2000, |_| Some(0));
    assert!(matches!(simulation.outcomes[..], [Ok(())]));
}
