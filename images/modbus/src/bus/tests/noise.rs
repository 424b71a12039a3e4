//! Lost frames, and devices that deviate from the specification.

use super::*;
use crate::bus::plan::Span;
use crate::map::Table;
use crate::value::DecodeError;

const ENDPOINTS: [&str; 4] = ["serial: bus", "serial: bus, resync: pause", "rtuOverTcp: h", "tcp: h"];

fn simulation(fields: &str, addresses: impl IntoIterator<Item = u8>) -> Simulation {
    let list: Vec<_> = addresses.into_iter().map(|n| format!("{{name: r{n}, address: {n}, writable: true}}")).collect();
    Simulation::new(vec![device(&format!("name: d, table: holding, {fields}, registers: [{}]", list.join(",")))])
}

/// Returns a reproducible source of numbers below 100.
fn percentiles(mut state: u64) -> impl FnMut() -> u64 {
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) % 100
    }
}

fn reads(request: &[u8], address: u8) -> bool {
    request[1] == 3 && (request[3]..request[3] + request[5]).contains(&address)
}

#[test]
fn lost_frames_leave_readings_complete() {
    for endpoint in ENDPOINTS {
        let mut simulation = simulation(&format!("{endpoint}, interval: 10s"), (0..44).step_by(2));
        let mut random = percentiles(1);
        simulation.run(400_000, |_| (random() >= 5).then_some(0));
        assert_eq!((simulation.complete.len(), &simulation.failures[..]), (40, &[][..]), "{endpoint}");
    }
}

#[test]
fn loss_and_lateness_together_give_no_wrong_value() {
    for (seed, endpoint) in (0..40).zip(ENDPOINTS.iter().cycle()) {
        let mut simulation = simulation(&format!("{endpoint}, interval: 200ms, timeout: 100ms"), [1, 3, 5, 7, 8]);
        let mut random = percentiles(seed);
        simulation.has_echo = seed % 8 == 0;
        simulation.run(60_000, |_| match random() {
            0..10 => None,
            10..20 => Some(110 + 10 * seed),
            _ => Some(20),
        });
        assert!(simulation.complete.len() > 20, "{endpoint}");
    }
}

#[test]
fn ignored_addresses_do_not_silence_the_others() {
    let cases: [(&[u8], &'static [u8]); 4] =
        [(&[1, 10, 20], &[10]), (&[1, 10], &[1]), (&[9, 10, 11], &[10]), (&[1, 3, 5, 7, 9, 11, 13], &[1, 3, 5, 7, 13])];
    for endpoint in ENDPOINTS {
        for (addresses, ignored) in cases {
            let mut simulation = simulation(&format!("{endpoint}, interval: 1s"), addresses.iter().copied());
            simulation.quirk = Box::new(|request, body| {
                (request[1] == 3 && !ignored.iter().any(|&address| reads(request, address))).then_some(body)
            });
            simulation.run(300_000, |_| Some(0));
            simulation.run(300_000, |_| Some(0));
            assert!(simulation.values >= 280 * (addresses.len() - ignored.len()), "{endpoint} {ignored:?}");

            simulation.quirk = Box::new(|_, body| Some(body));
            simulation.run(400_000, |_| Some(0));
            assert!(!simulation.complete.is_empty());
        }
    }
}

#[test]
fn split_reads_merge_again() {
    for code in 2..=4 {
        let mut simulation = simulation("tcp: h, interval: 1s", 0..40);
        simulation.quirk = Box::new(move |_, _| Some(vec![1, 0x83, code]));
        simulation.run(100_000, |_| Some(0));
        assert_eq!(simulation.bus.pollers[0].is_up, Some(false));

        simulation.quirk =
            Box::new(move |request, body| Some(if reads(request, 7) { vec![1, 0x83, code] } else { body }));
        simulation.run(40_000, |_| Some(0));
        simulation.run(10_000, |_| Some(0));
        assert!(simulation.values == 390 && simulation.requests.len() < 80);

        simulation.quirk = Box::new(|_, body| Some(body));
        simulation.run(40_000, |_| Some(0));
        simulation.run(10_000, |_| Some(0));
        assert_eq!((simulation.complete.len(), simulation.requests.len()), (10, 10));
    }
}

#[test]
fn busy_device_gets_reads_again_but_no_writes() {
    for code in [6, 11] {
        let mut simulation = simulation("tcp: h", [1]);
        let mut numbers = 0..;
        simulation.quirk = Box::new(move |request, body| {
            Some(if numbers.next()? < 3 { vec![1, request[1] | 0x80, code] } else { body })
        });
        simulation.write();
        simulation.run(5000, |_| Some(0));
        assert_eq!((simulation.complete.len(), simulation.sent_writes()), (1, 1));
    }
}

#[test]
fn value_and_scale_factor_come_from_one_response() {
    // The factor's own entry has another interval, and is read once, while the unit rejects everything.
    let registers = "[{name: p, address: 0, scaleFactor: f}, {name: f, address: 2, type: int16, interval: 1h}]";
    let mut simulation =
        Simulation::new(vec![device(&format!("name: d, tcp: h, table: holding, registers: {registers}"))]);
    simulation.quirk = Box::new(|_, _| Some(vec![1, 0x83, 2]));
    simulation.run(1000, |_| Some(0));

    let mut states = [[5000, 0, -1], [500, 0, 0], [5, 0, 2], [5, 0, i16::MIN]].into_iter();
    simulation.quirk =
        Box::new(move |_, body| Some([&body[..3], states.next()?.map(i16::to_be_bytes).as_flattened()].concat()));
    simulation.run(40_000, |_| Some(0));
    assert_eq!((simulation.values, simulation.failures.last().unwrap().to_string()), (3, "not available".to_owned()));
}

#[test]
fn every_connection_starts_with_the_pause() {
    for field in ["delay", "connectDelay"] {
        let mut simulation = simulation(&format!("tcp: h, {field}: 2s"), [1]);
        for (milliseconds, requests) in [(1900, 0), (200, 1), (2800, 0), (200, 1)] {
            simulation.run(milliseconds, |_| None);
            assert_eq!(simulation.requests.len(), requests);
        }
    }
}

#[test]
fn slow_line_extends_the_timeout_and_the_gap() {
    let mut simulation = simulation("serial: bus, baudRate: 1200", 0..100);
    simulation.run(20_000, |_| Some(2000));
    assert_eq!((simulation.complete.len(), simulation.bus.pollers[0].counters.timeout), (2, 0));
    assert_eq!(simulation.map[0].delay, Duration::from_millis(35));
}

#[test]
fn device_that_ignores_reads_is_written() {
    for (readable, has_echo) in [(true, false), (false, false), (false, true)] {
        let register = format!("{{name: r, table: holding, address: 6, writable: true, readable: {readable}}}");
        let mut simulation = Simulation::new(vec![device(&format!("name: d, serial: bus, registers: [{register}]"))]);
        simulation.has_echo = has_echo;
        simulation.quirk = Box::new(|request, body| (request[1] == 6).then_some(body));

        for latency in [None, Some(0), Some(0)] {
            simulation.write();
            simulation.run(50_000, |_| latency);
            assert!(simulation.requests.iter().all(|request| request[0] != 0), "only writes may be broadcast");
            assert!(readable || simulation.requests.iter().all(|request| request[..2] != [1, 3]));
        }
        assert!(matches!(simulation.outcomes[..], [Err(WriteError::Failed(Failure::Timeout)), Ok(()), Ok(())]));
    }
}

#[test]
fn queries_cost_no_poll_and_no_connection() {
    for endpoint in ENDPOINTS {
        let mut simulation = Simulation::running(vec![meter(1, &format!("{endpoint}, interval: 200ms"))]);
        for unit in 1..=20 {
            let span = Span { table: Table::Holding, first: 77, last: 77 };
            simulation.bus.query(Query { session: unit.into(), device: meter(unit, endpoint), span });
        }

        simulation.run(10_000, |unit| (unit <= 2).then_some(0));
        assert_eq!(simulation.answers[..3], [Ok(vec![77]), Ok(vec![77]), Err(Failure::Timeout)]);
        assert_eq!((simulation.answers.len(), simulation.complete.len(), simulation.wire.borrow().closes), (20, 50, 0));
    }
}

#[test]
fn long_timeout_does_not_delay_a_query() {
    let mut simulation = simulation("tcp: h, interval: 1s, timeout: 60s", [1]);
    for session in 0..3 {
        let span = Span { table: Table::Holding, first: 7, last: 7 };
        simulation.bus.query(Query { session, device: simulation.map[0].clone(), span });
    }

    simulation.run(500, |_| Some(0));
    assert_eq!((simulation.answers.len(), simulation.complete.len()), (3, 1));
}

#[test]
fn scale_factor_that_is_read_apart_must_not_change() {
    // The factor is beyond `maxCount`, or behind an address that the unit rejects.
    for limit in [2, 9] {
        let registers = "[{name: p, address: 0, scaleFactor: f}, {name: f, address: 2, interval: 1h}]";
        let fields =
            format!("name: d, tcp: h, table: holding, interval: 1s, maxCount: {limit}, registers: {registers}");
        let mut simulation = Simulation::new(vec![device(&fields)]);

        let mut numbers = 0..;
        simulation.quirk = Box::new(move |request, _| {
            let number = numbers.next()?;
            let state = if number < 30 || number / 7 % 2 == 0 { [5, 0, 2] } else { [50, 0, 1] };
            Some(if reads(request, 1) { vec![1, 0x83, 2] } else { vec![1, 3, 2, 0, state[usize::from(request[3])]] })
        });
        simulation.run(100_000, |_| Some(0));
        assert!(simulation.values > 50 && simulation.failures.contains(&DecodeError::FactorChanged.into()));
    }
}

#[test]
fn adjacent_scale_factor_is_never_read_apart() {
    let registers = "[{name: p, address: 0, scaleFactor: f}, {name: f, address: 1}]";
    for code in 2..=4 {
        let mut simulation =
            Simulation::new(vec![device(&format!("name: d, tcp: h, table: holding, registers: {registers}"))]);
        simulation.quirk =
            Box::new(move |request, body| Some(if request[5] == 2 { vec![1, 0x83, code] } else { body }));
        simulation.run(30_000, |_| Some(0));
        assert_eq!(
            simulation.bus.pollers[0].latest,
            [Some(Err(Failure::Exception(code))), Some(Ok(Value::Integer(1)))]
        );
    }
}

#[test]
fn values_of_a_slow_poll_keep_their_times() {
    let mut simulation = simulation("tcp: h, timeout: 5s, interval: 1h", [1, 3, 5]);
    simulation.quirk = Box::new(|request, body| (!reads(request, 3)).then_some(body));
    simulation.run(30_000, |_| Some(0));
    assert_eq!((simulation.values, &simulation.seconds[..]), (2, &[0, 25][..]));
}

#[test]
fn converter_that_rejects_barriers_shifts_no_value() {
    let mut simulation = simulation("tcp: h", [1, 3, 5, 7]);
    simulation.run(9000, |_| Some(0));

    // Each read receives the response to its predecessor.
    let mut previous = vec![1, 0x83, 11];
    simulation.quirk = Box::new(move |request, body| {
        Some(if request[1] == 8 { vec![1, 0x88, 1] } else { std::mem::replace(&mut previous, body) })
    });
    simulation.run(9000, |_| Some(0));
    assert_eq!(simulation.complete, [1]);
}

#[test]
fn server_that_hides_units_gets_a_pause_after_a_timeout() {
    let mut simulation = Simulation::new([1, 2].map(|unit| meter(unit, "tcp: h, checkHeader: false")).into());
    simulation.quirk = Box::new(|_, body| Some([&[255], &body[1..]].concat()));
    simulation.run(10_000, |_| Some(0));
    assert_eq!(simulation.complete, [1, 2]);

    simulation.run(390, |_| None);
    assert_eq!(simulation.requests.len(), 1);
}

#[test]
fn start_costs_a_tcp_device_no_poll() {
    let mut simulation = simulation("tcp: h, interval: 100ms, timeout: 60s", [1, 3]);
    simulation.run(2000, |_| Some(0));
    assert_eq!((simulation.complete.len(), simulation.requests.len()), (20, 42));
}
