//! The course of one seed: set-up, faults, recovery, replacement and budgets.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fmt, thread};

use anyhow::Result;

use super::{faults, replacement, workloads};
use crate::soak::boot::Mounted;
use crate::soak::bridge::{self, Broker};
use crate::soak::checks::{self, Activity};
use crate::soak::ledger::Ledger;
use crate::soak::node::{Claims, Node};
use crate::soak::schedule::Schedule;
use crate::soak::site::{Cluster, Site};

/// Time between two writes of the client, on the agent's clock.
const WRITE_INTERVAL: Duration = Duration::from_secs(40);
/// Time between two checks, in the agent's seconds.
const POLL_INTERVAL: u64 = 30;
/// Time allowed for a recovery, in the agent's seconds, and further real seconds for the control plane and the CPU.
const RECOVERY_TIMEOUT: u64 = 15 * 60;
const REAL_MARGIN: u64 = 120;
/// Maximum number of checks that do not count because the compiler runs. It gets only the CPU time that is left over.
const MAX_COMPILER_POLLS: u32 = 500;
/// Time for which the recovered node is observed, in the agent's seconds.
const QUIET: u64 = 4 * 60;

/// Maximum device writes per hour, from the first fault to the recovery.
const WEAR_BUDGET: u64 = 32 << 20;
/// Maximum device writes of the recovered node during [`QUIET`].
const QUIET_WEAR_BUDGET: u64 = 1 << 20;
/// Maximum growth of the agent's anonymous memory.
const MEMORY_BUDGET: u64 = 12 << 20;

/// Text in the agent's log that shows a defect, even though the node has recovered.
const DEFECTS: [&str; 3] = ["panicked", "exited by itself", "made no progress"];

/// Text in the agent's log that reports the repair of a journal file.
const JOURNAL_REPAIR: &str = "damaged or missing pages";

/// The measurements of one seed.
pub(crate) struct Figures {
    recovery_seconds: u64,
    card_errors: u64,
    reboots: u32,
    mounted: Mounted,
    acknowledged: usize,
    wear_per_hour: u64,
    quiet_wear: u64,
    memory_growth: u64,
}

/// Runs a schedule on a new node, and panics if the node fails.
pub(crate) fn run(schedule: &Schedule, speed: u32, site: &Site, cluster: &Cluster) -> Figures {
    let mut node = Node::new(schedule, speed, site, cluster);
    node.commission();
    eventually(&mut node, "set-up", workloads::apply);
    eventually(&mut node, "set-up", checks::health);
    if node.claims == Claims::Intact {
        eventually(&mut node, "set-up", bridge::publish);
    }

    let (figures, ledger) = endure(&mut node, schedule);
    ledger.verify().expect("every acknowledged write is kept");

    let pods = eventually(&mut node, "backup", |node| {
        checks::health(node)?;
        replacement::back_up(node, schedule.backup)?;
        replacement::running_pods(node)
    });
    deliver(&mut node, "delivery");

    replacement::replace(&mut node, schedule);
    recover(&mut node, "after the restore");
    eventually(&mut node, "after the restore", |node| replacement::has_same_pods(node, &pods));
    ledger.verify().expect("every acknowledged write is restored");
    deliver(&mut node, "delivery after the restore");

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

/// Takes a healthy node through the faults and the recovery.
fn endure<'a>(node: &mut Node<'a>, schedule: &Schedule) -> (Figures, Ledger<'a>) {
    let written = |node: &Node| node.disk.card.medium().written() - node.init.boot_writes;

    node.disk.sync().expect("the card is healthy");
    let began_at = node.clock.now();
    let written_before = written(node);
    let memory_before = node.memory();
    let ledger = play_while_writing(node, schedule);

    // ext4 writes its metadata back in real time, and notices a worn block only then.
    let _ = node.disk.sync();
    let ended_at = node.clock.now();
    recover(node, "recovery");

    // The rewrite of a lost journal file may follow the recovery of the pods. It counts as recovery, but only once.
    let repairs = |node: &Node| node.world.log().matches(JOURNAL_REPAIR).count();
    let mut may_repeat = true;
    let (recovered_at, written_after, activity, quiet_wear) = loop {
        let recovered_at = node.clock.now();
        let repairs_before = repairs(node);
        let _ = node.disk.sync();
        let written_after = written(node);
        let activity = Activity::sample(node);

        node.run_for(QUIET);
        let quiet_wear = written(node) - written_after;
        if repairs(node) == repairs_before || !std::mem::take(&mut may_repeat) {
            break (recovered_at, written_after, activity, quiet_wear);
        }
    };
    eventually(node, "after the recovery", |node| checks::health(node).and_then(|()| activity.has_continued(node)));

    let card_errors = node.disk.card.medium().errors();
    let figures = Figures {
        recovery_seconds: recovered_at - ended_at,
        card_errors,
        reboots: node.init.reboots,
        mounted: node.init.mounted.expect("a healthy node has booted"),
        acknowledged: ledger.acknowledged,
        wear_per_hour: (written_after - written_before) * 3600 / (recovered_at - began_at),
        quiet_wear,
        memory_growth: node.memory().saturating_sub(memory_before),
    };
    (figures, ledger)
}

/// Waits until the node is healthy and has done its periodic work.
fn recover(node: &mut Node, phase: &str) {
    let activity = Activity::sample(node);
    eventually(node, phase, |node| checks::health(node).and_then(|()| activity.has_continued(node)));
}

/// Waits until the bridge has delivered its queue, if that should be intact.
fn deliver(node: &mut Node, phase: &str) {
    if node.claims == Claims::Intact {
        let mut broker = Broker::listen(node);
        eventually(node, phase, |_| broker.collect());
    }
}

/// Plays the faults, while a client on another thread writes to the API.
fn play_while_writing<'a>(node: &mut Node<'a>, schedule: &Schedule) -> Ledger<'a> {
    let mut ledger = Ledger::new(node, schedule);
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
fn eventually<T>(node: &mut Node, phase: &str, mut check: impl FnMut(&Node) -> Result<T>) -> T {
    let mut deadline = node.clock.now() + RECOVERY_TIMEOUT + REAL_MARGIN * u64::from(node.clock.speed);
    let mut compiler_polls = 0;

    loop {
        match check(node) {
            Ok(value) => return value,
            Err(error) => assert!(node.clock.now() < deadline + node.init.reboot_allowance(), "{phase}: {error:#}"),
        }

        if compiler_polls < MAX_COMPILER_POLLS && node.is_compiling() {
            compiler_polls += 1;
            deadline += POLL_INTERVAL;
        }
        node.run_for(POLL_INTERVAL);
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} I/O errors, {} reboots, {:?}, ", self.card_errors, self.reboots, self.mounted)?;
        write!(f, "recovered in {} s, {} writes acknowledged, ", self.recovery_seconds, self.acknowledged)?;
        write!(f, "wear {} KiB/h and then {} KiB, ", self.wear_per_hour >> 10, self.quiet_wear >> 10)?;
        write!(f, "memory +{} KiB", self.memory_growth >> 10)
    }
}
