//! The course of one seed: set-up, faults, recovery and budgets.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fmt, thread};

use anyhow::Result;

use super::{faults, workloads};
use crate::soak::checks::{self, Activity};
use crate::soak::ledger::Ledger;
use crate::soak::node::Node;
use crate::soak::schedule::Schedule;
use crate::soak::site::{Cluster, Site};

/// Time between two writes of the client, on the agent's clock.
const WRITE_INTERVAL: Duration = Duration::from_secs(40);
/// Time between two checks, in the agent's seconds.
const POLL_INTERVAL: u64 = 30;
/// Time allowed for a recovery, in the agent's seconds, and further real seconds for the control plane and the CPU.
const RECOVERY_TIMEOUT: u64 = 15 * 60;
const REAL_MARGIN: u64 = 120;
/// Time for which the recovered node is observed, in the agent's seconds.
const QUIET: u64 = 4 * 60;

/// Maximum device writes per hour, from the first fault to the recovery.
const WEAR_BUDGET: u64 = 32 << 20;
/// Maximum device writes of the recovered node during [`QUIET`].
const QUIET_WEAR_BUDGET: u64 = 1 << 20;
/// Maximum growth of the agent's anonymous memory.
const MEMORY_BUDGET: u64 = 12 << 20;

/// Text in the agent's log that shows a defect, even though the node has recovered.
const DEFECTS: [&str; 2] = ["panicked", "made no progress"];

/// The measurements of one seed.
pub(crate) struct Figures {
    recovery_seconds: u64,
    acknowledged: usize,
    wear_per_hour: u64,
    quiet_wear: u64,
    memory_growth: u64,
}

/// Runs a schedule on a new node, and panics if the node fails.
pub(crate) fn run(schedule: &Schedule, speed: u32, site: &Site, cluster: &Cluster) -> Figures {
    let mut node = Node::new(schedule, speed, site, cluster);
    node.commission();
    eventually(&node, "set-up", || workloads::apply(&node));
    eventually(&node, "set-up", || checks::health(&node));

    node.disk.sync();
    let began_at = node.clock.now();
    let written_before = node.disk.written();
    let memory_before = node.memory();
    let ledger = play_while_writing(&mut node, schedule);

    let ended_at = node.clock.now();
    let activity = Activity::sample(&node);
    eventually(&node, "recovery", || activity.has_continued(&node).and_then(|()| checks::health(&node)));
    let recovered_at = node.clock.now();

    node.disk.sync();
    let written_after = node.disk.written();
    let activity = Activity::sample(&node);
    node.clock.sleep(QUIET);
    let figures = Figures {
        recovery_seconds: recovered_at - ended_at,
        acknowledged: ledger.acknowledged,
        wear_per_hour: (written_after - written_before) * 3600 / (recovered_at - began_at),
        quiet_wear: node.disk.written() - written_after,
        memory_growth: node.memory().saturating_sub(memory_before),
    };

    eventually(&node, "after the recovery", || activity.has_continued(&node).and_then(|()| checks::health(&node)));
    ledger.verify().expect("every acknowledged write is kept");
    for line in node.world.log().lines() {
        assert!(!DEFECTS.iter().any(|defect| line.contains(defect)), "the agent logged: {line}");
    }
    assert!(
        figures.wear_per_hour <= WEAR_BUDGET && figures.quiet_wear <= QUIET_WEAR_BUDGET,
        "too much wear: {figures}"
    );
    assert!(figures.memory_growth <= MEMORY_BUDGET, "too much memory: {figures}");
    figures
}

/// Plays the faults, while a client on another thread writes to the API.
fn play_while_writing<'a>(node: &mut Node<'a>, schedule: &Schedule) -> Ledger<'a> {
    let mut ledger = Ledger::new(node, schedule.seed);
    let interval = WRITE_INTERVAL / node.clock.speed;

    thread::scope(|scope| {
        // A panic drops the sender too, and so ends the client.
        let (playing, ended) = mpsc::channel::<()>();
        let client = scope.spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                ledger.write()?;
            }
            anyhow::Ok(ledger)
        });

        faults::play(node, schedule);
        drop(playing);
        client.join().expect("no panic").expect("every acknowledged write is kept")
    })
}

/// Repeats a check until it passes, and panics with its last error after the timeout.
fn eventually(node: &Node, phase: &str, check: impl Fn() -> Result<()>) {
    let deadline = node.clock.now() + RECOVERY_TIMEOUT + REAL_MARGIN * u64::from(node.clock.speed);

    while let Err(error) = check() {
        assert!(node.clock.now() < deadline, "{phase}: {error:#}");
        node.clock.sleep(POLL_INTERVAL);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "recovered in {} s, {} writes acknowledged, ", self.recovery_seconds, self.acknowledged)?;
        write!(f, "wear {} KiB/h and then {} KiB, ", self.wear_per_hour >> 10, self.quiet_wear >> 10)?;
        write!(f, "memory +{} KiB", self.memory_growth >> 10)
    }
}
