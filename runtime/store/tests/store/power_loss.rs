//! Simulates the lifetime of a device: clients create and delete pods of many shapes, and the power fails at arbitrary
//! moments.

use std::time::Duration;

use husk_store::{Follow, Options};

use crate::support::node::{Clients, PowerCut, SimulatedNode};
use crate::support::sim::Random;
use crate::support::{Machine, boot, open_as_agent, options, secs};

/// A series of boots, each from the state that the last power cut left.
struct Simulation {
    machine: Machine,
    random: Random,
    clients: Clients,
    boots: u64,
    uptime: Duration,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        Self {
            machine: Machine::default(),
            random: Random(seed),
            clients: Clients::default(),
            boots: 1,
            uptime: secs(9),
        }
    }

    /// Runs from one power cut to the next. The cut comes no earlier than the given time after the start.
    fn until_a_cut(&mut self, min_run_time: Duration) {
        // Sometimes cut the power again during recovery.
        if self.random.below(4) == 0 {
            self.machine.cut_after(self.random.below(40) as u64);
        }
        let mut elapsed = Duration::ZERO;
        let result = self.run(min_run_time, &mut elapsed);
        assert!(result.is_err() && self.machine.is_off());
        self.machine.boot(self.random.next());
        // Unsynced data may be lost even after a mere agent restart, which is stricter than reality.
        if self.random.below(3) == 0 {
            self.uptime += elapsed;
        } else {
            (self.boots, self.uptime) = (self.boots + 1, secs(3));
        }
    }

    fn run(&mut self, min_run_time: Duration, elapsed: &mut Duration) -> Result<(), PowerCut> {
        let boot = boot(&format!("boot-{}", self.boots), self.uptime.as_secs());
        let opened = match open_as_agent(&self.machine, Options { boot, ..options() }, Follow::Periodically) {
            Ok(opened) => opened,
            Err(_) if self.machine.is_off() => return Err(PowerCut),
            Err(error) => panic!("the store always opens: {error}"),
        };
        let began = opened.now;
        let mut node = SimulatedNode::begin(opened, self.random.next(), &mut self.clients)?;
        let mut is_cut = false;
        loop {
            let result = node.random_request().and_then(|()| node.run_for(secs(self.random.below(40) as u64)));
            *elapsed = node.now.saturating_since(began);
            result?;
            if *elapsed >= min_run_time && !is_cut {
                is_cut = true;
                self.machine.cut_after(self.random.below(16) as u64);
            }
        }
    }

    /// Runs without further power cuts, and asserts that all deleted pods terminate.
    fn finish(mut self) {
        let boot = boot("the last boot", 3);
        let opened =
            open_as_agent(&self.machine, Options { boot, ..options() }, Follow::Periodically).expect("it opens");
        let mut node = SimulatedNode::begin(opened, self.random.next(), &mut self.clients).expect("there is power");
        node.run_for(secs(600)).expect("there is power");
        let stuck: Vec<_> = self.clients.objects.values().filter(|object| object.leaving.is_some()).collect();
        assert!(stuck.is_empty(), "deleted and still there: {stuck:?}");
    }
}

/// Returns the number of runs, each deterministic and with twenty power cuts. Set `HUSK_LIVES=500` for ten thousand
/// cuts.
fn run_count() -> u64 {
    std::env::var("HUSK_LIVES").ok().and_then(|lives| lives.parse().ok()).unwrap_or(50)
}

// spec: NODE-04
// spec: TERM-07
// spec: TERM-11
// spec: STATE-04
#[test]
fn power_cuts_never_revert_observed_state() {
    for seed in 0..run_count() {
        let mut simulation = Simulation::new(seed);
        for _ in 0..20 {
            simulation.until_a_cut(secs(seed % 7 * 20));
        }
        simulation.finish();
    }
}

// spec: NODE-04
#[test]
fn state_survives_a_day_of_half_hourly_cuts() {
    let mut simulation = Simulation::new(999);
    for _ in 0..48 {
        simulation.until_a_cut(secs(1800));
    }
    simulation.finish();
}
