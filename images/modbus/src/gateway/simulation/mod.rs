//! The gateway and `mqtt-bridge` between simulated meters and a simulated broker, in virtual milliseconds.
//!
//! `HUSK_SIM_SEED` selects the faults, and `HUSK_SIM_READINGS` the minimum length. Each fault occurs at least once.

mod field;
mod ledger;

use std::cell::RefCell;

use fastrand::Rng;
use mqtt_bridge::simulation::{Broker, Simulation};
use mqtt_client::link::Link;

use self::field::Line;
use self::ledger::Ledger;
use super::*;

/// The round trip to the broker.
const ROUND_TRIP: u64 = 250;

/// Maximum number of readings that a power cut takes while the queue has room: those of `COMMIT_DELAY` and 10 s.
const MAX_VOLATILE: usize = 8 * 60;

/// Time for the gateway's buffer to become durable once the queue has room again.
const CATCH_UP: u64 = 120_000;

/// A fault, which lasts for some minutes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    SlowBroker,
    AbsentBroker,
    /// The broker is absent for longer than the queue and the buffer last.
    FullQueue,
    DeadMeter,
    DeadAdapter,
}

/// The event at the end of a fault.
#[derive(Clone, Copy)]
enum Ending {
    None,
    BridgeRestart,
    GatewayRestart,
    PowerCut,
}

/// Everything around the gateway.
struct World {
    now: u64,
    /// The start of the current container.
    started: u64,
    rng: Rng,
    lines: [Line; 4],
    dead_unit: Option<u8>,
    bridge: Simulation,
    ledger: Ledger,
    /// The time until which a full queue explains a long buffer.
    congested_until: u64,
}

impl World {
    /// Advances to the next event, but not beyond `limit`.
    fn advance(&mut self, limit: u64) {
        self.lines.iter_mut().for_each(|line| line.receive(self.dead_unit, &mut self.rng, self.now));

        let round_trip = (self.now + 1).next_multiple_of(ROUND_TRIP);
        self.now = self.lines.iter().filter_map(Line::next_arrival).fold(limit.min(round_trip), u64::min);
        self.lines.iter_mut().for_each(|line| line.deliver(self.now));

        if self.now == round_trip {
            for (topic, payload) in self.bridge.advance(Duration::from_millis(self.now)) {
                self.ledger.record(&topic, str::from_utf8(&payload).unwrap());
            }
            if self.bridge.is_full() {
                self.congested_until = self.now + CATCH_UP;
            }
        }
    }

    /// Lets time pass without a gateway.
    fn idle(&mut self, time: u64) {
        self.lines.iter().for_each(|line| line.wire.clone().close());
        self.started = self.now + time;
        while self.now < self.started {
            self.advance(self.started);
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.dead_unit = (fault == Fault::DeadMeter).then(|| self.rng.u8(1..=8));
        self.lines[0].wire.borrow_mut().is_cut = fault == Fault::DeadAdapter;
        self.bridge.set_broker(match fault {
            Fault::SlowBroker => Broker::Slow(Duration::from_secs(self.rng.u64(2..=20))),
            Fault::AbsentBroker | Fault::FullQueue => Broker::Absent,
            _ => Broker::Prompt,
        });
    }
}

impl Host for RefCell<World> {
    fn uptime(&self) -> Duration {
        Duration::from_millis(self.borrow().now - self.borrow().started)
    }

    fn wall(&self) -> Duration {
        Duration::from_millis(self.borrow().now)
    }

    fn link(&self, endpoint: &Endpoint) -> Box<dyn Link> {
        let world = self.borrow();
        let line = world.lines.iter().find(|line| endpoint.to_string().starts_with(&line.endpoint));
        line.map_or_else(|| world.bridge.link(), |line| Box::new(line.wire.clone()))
    }

    fn wait(&self, wakeup: &Wakeup) -> io::Result<()> {
        let limit = self.borrow().now + (wakeup.timeout.as_millis() as u64).max(1);
        self.borrow_mut().advance(limit);
        Ok(())
    }
}

/// The numbers of messages of a container that has ended.
#[derive(Debug)]
struct Run {
    polled: u64,
    dropped: u64,
    /// The messages that were in the buffer at the end, and may have reached the bridge.
    unacknowledged: u64,
}

struct Site {
    world: Rc<RefCell<World>>,
    gateway: Gateway,
    runs: Vec<Run>,
    /// The events since the container's start.
    events: Vec<String>,
}

impl Site {
    fn new(seed: u64) -> Self {
        let world = Rc::new(RefCell::new(World {
            now: 0,
            started: 0,
            rng: Rng::with_seed(seed),
            lines: Line::all(),
            dead_unit: None,
            bridge: Simulation::new(&[("COMMIT_DELAY", "50s"), ("QUEUE_SIZE", "512Ki")]),
            ledger: Ledger::default(),
            congested_until: 0,
        }));
        Self { gateway: start(&world, 0), world, runs: Vec::new(), events: Vec::new() }
    }

    fn run(&mut self, fault: Fault) {
        self.world.borrow_mut().inject(fault);
        let seconds = if fault == Fault::FullQueue { 700 } else { self.world.borrow_mut().rng.u64(100..250) };
        let end = self.world.wall() + Duration::from_millis(seconds * 1000 + self.world.borrow_mut().rng.u64(..1000));

        while self.world.wall() < end {
            self.gateway.step(RELOAD_INTERVAL).unwrap();

            let world = self.world.borrow();
            let is_bounded = self.gateway.undelivered() <= MAX_VOLATILE || world.now < world.congested_until;
            assert!(is_bounded, "readings wait in memory although the queue has room ({fault:?} at {})", world.now);
        }

        match fault {
            Fault::DeadMeter | Fault::DeadAdapter => self.assert_event("reads keep failing"),
            Fault::FullQueue => assert!(self.dropped() > 0),
            _ => {}
        }

        // Every interval has a message or counts as skipped, except during each meter's current back-off.
        let skipped: u64 = self.gateway.buses.pollers().map(|poller| poller.counters.skipped_polls).sum();
        assert!((self.gateway.streams.total() + skipped).abs_diff(8 * self.world.uptime().as_secs()) <= 8 * 10);
    }

    fn end(&mut self, ending: Ending) {
        match ending {
            Ending::None => {}
            Ending::BridgeRestart => self.world.borrow_mut().bridge.restart(),
            Ending::GatewayRestart => {
                self.gateway.stop().unwrap();
                for count in [self.dropped(), self.gateway.undelivered() as u64].into_iter().filter(|&count| count > 0)
                {
                    self.assert_event(&format!(" {count}"));
                }
                self.replace_gateway(500);
            }
            Ending::PowerCut => {
                self.world.borrow_mut().bridge.cut_power(self.runs.len() as u64);
                self.replace_gateway(20_000);
            }
        }
    }

    fn replace_gateway(&mut self, downtime: u64) {
        let unacknowledged = self.gateway.undelivered() as u64;
        self.runs.push(Run { polled: self.gateway.streams.total(), dropped: self.dropped(), unacknowledged });

        self.gateway = start(&self.world, self.runs.len() as u32);
        self.world.borrow_mut().idle(downtime);
        node::take_warnings();
        self.events.clear();
    }

    fn dropped(&self) -> u64 {
        self.gateway.client.as_ref().unwrap().buffer.dropped
    }

    fn total(&self, count: fn(&Run) -> u64) -> u64 {
        self.runs.iter().map(count).sum()
    }

    fn assert_event(&mut self, text: &str) {
        self.events.extend(node::take_warnings());
        assert!(self.events.iter().any(|event| event.contains(text)), "no {text:?} in {:#?}", self.events);
    }
}

/// Starts a container. Every second one has `checkHeader: false` for the converter.
fn start(world: &Rc<RefCell<World>>, run: u32) -> Gateway {
    let settings = Settings::from_variables(&|name| (name == "BUFFER_BYTES").then(|| "262144".to_owned()));
    let mut gateway = Gateway::new(settings.unwrap(), world.clone());
    gateway.encoder.run = run;
    gateway.load(field::map(run.is_multiple_of(2)));
    gateway
}

#[test]
fn every_reading_is_right_or_reported_missing() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let mut site = Site::new(setting("HUSK_SIM_SEED", 1));

    let mut faults =
        [Fault::None, Fault::SlowBroker, Fault::AbsentBroker, Fault::FullQueue, Fault::DeadMeter, Fault::DeadAdapter];
    let mut endings = [Ending::None; 6];
    endings[..3].copy_from_slice(&[Ending::BridgeRestart, Ending::GatewayRestart, Ending::PowerCut]);
    while site.total(|run| run.polled) < setting("HUSK_SIM_READINGS", 1) {
        site.world.borrow_mut().rng.shuffle(&mut faults);
        site.world.borrow_mut().rng.shuffle(&mut endings);
        for (fault, ending) in faults.into_iter().zip(endings) {
            site.run(fault);
            site.end(ending);
        }
    }

    site.run(Fault::None);
    site.end(Ending::GatewayRestart);
    let mut world = site.world.borrow_mut();
    world.idle(600_000);
    assert_eq!(world.bridge.undelivered(), 0);
    assert_eq!(world.bridge.dropped(), 0);

    let mut delivered = 0;
    for (number, run) in (0..).zip(&site.runs) {
        let missing = run.polled - world.ledger.delivered(number);
        assert!((run.dropped..=run.dropped + run.unacknowledged).contains(&missing), "{missing} missing in {run:?}");
        delivered += run.polled - missing;
    }

    let complete = world.ledger.complete;
    let polled = site.total(|run| run.polled);
    let dropped = site.total(|run| run.dropped);
    println!(
        "{polled} polled in {} runs, {delivered} delivered, {complete} complete, {dropped} dropped",
        site.runs.len()
    );
    assert!(complete > delivered * 9 / 10);
}
