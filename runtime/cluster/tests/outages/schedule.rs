//! The settings, faults and changes of one run. Times are seconds since its start.

use std::ops::Range;

use fastrand::Rng;

pub(crate) const DAY: u64 = 86_400;

/// A condition that lasts for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Dials hang, and no data passes.
    BlackHole,
    /// Dials fail at once, and no data passes.
    NoRoute,
    /// The server performs requests, but its responses are held back.
    OneWay,
    /// Open connections end, and new ones are accepted but never served.
    HangingHandshakes,
    /// Other traffic fills a queue, so that a round trip takes 18 s.
    FullQueue,
    /// Connections end at random points.
    Resets,
    Slow {
        bytes_per_second: u32,
    },
    /// The server answers only health checks.
    HangingRequests,
    /// The server rejects requests with this code.
    Status(u16),
    /// The admission plugins are not ready, so writes get 403.
    Admission,
    /// The node lacks the role that lets it read the cluster's CAs.
    MissingRole,
}

/// An event at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The node gets another address, which silences its connections for ever.
    Address,
    /// The open connections answer only health checks from now on.
    BrokenBackend,
    /// Watches end with 410.
    Compaction,
    NodeDeleted,
    PodCreated,
    PodDeleted,
    ConfigMapEdited,
    ContainersRestarted,
    AgentRestarted,
    /// The agent restarts with another value of a label.
    Relabelled,
}

/// The kind of the node's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credential {
    Permanent,
    /// A certificate that expires within minutes, and a bootstrap token.
    Expiring,
    /// As `Expiring`, but no file can be written until the node has converged.
    ExpiringOnFullDisk,
}

#[derive(Clone, Debug)]
pub(crate) struct Schedule {
    pub(crate) seed: u64,
    pub(crate) is_metered: bool,
    pub(crate) report_seconds: Option<u64>,
    pub(crate) credential: Credential,
    /// Whether the clock jumps through the middle of outages that last for hours.
    pub(crate) skips_time: bool,
    /// The number of refusals above which the node has asked too often.
    pub(crate) max_refusals: usize,
    pub(crate) faults: Vec<(Range<u64>, Fault)>,
    pub(crate) changes: Vec<(u64, Change)>,
}

impl Schedule {
    /// Returns a schedule with the default settings and no faults.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            is_metered: false,
            report_seconds: None,
            credential: Credential::Permanent,
            skips_time: true,
            max_refusals: usize::MAX,
            faults: Vec::new(),
            changes: Vec::new(),
        }
    }

    pub(crate) fn fault(mut self, during: Range<u64>, fault: Fault) -> Self {
        self.faults.push((during, fault));
        self
    }

    pub(crate) fn change(mut self, at: u64, change: Change) -> Self {
        self.changes.push((at, change));
        self.changes.sort_by_key(|(at, _)| *at);
        self
    }

    /// Returns the time after which nothing more happens.
    pub(crate) fn end(&self) -> u64 {
        let ends = self.faults.iter().map(|(during, _)| during.end);
        ends.chain(self.changes.iter().map(|(at, _)| *at)).max().unwrap_or(0)
    }

    pub(crate) fn random(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let mut schedule = Self::new(seed);
        schedule.is_metered = rng.bool();
        schedule.report_seconds = pick(rng, &[None, None, Some(10), Some(30)]);
        if rng.u8(..6) == 0 {
            schedule.credential = pick(rng, &[Credential::Expiring, Credential::ExpiringOnFullDisk]);
        }

        // Each fault starts during the one before it, or during the recovery from it.
        let mut start = rng.u64(..15);
        for _ in 0..rng.u8(2..=4) {
            let fault = random_fault(rng);
            let end = start + random_duration(rng, fault);
            schedule = schedule.fault(start..end, fault);
            start = if rng.bool() { rng.u64(start..end) } else { end + rng.u64(..3) };
        }

        for _ in 0..rng.u8(..=3) {
            let at = rng.u64(..=schedule.end());
            schedule = schedule.change(at, random_change(rng));
        }
        schedule
    }
}

fn random_fault(rng: &mut Rng) -> Fault {
    match rng.u8(..10) {
        0..3 => Fault::BlackHole,
        3 => Fault::Slow { bytes_per_second: pick(rng, &[100, 500, 8000]) },
        4 | 5 => Fault::Status(pick(rng, &[401, 403, 429, 500, 503])),
        _ => {
            pick(rng, &[Fault::NoRoute, Fault::OneWay, Fault::HangingHandshakes, Fault::Resets, Fault::HangingRequests])
        }
    }
}

fn random_duration(rng: &mut Rng, fault: Fault) -> u64 {
    let is_outage = matches!(fault, Fault::BlackHole | Fault::NoRoute);
    match rng.u8(..100) {
        0..2 if is_outage => rng.u64(DAY..180 * DAY),
        0 => rng.u64(200..700),
        2..15 if is_outage => rng.u64(200..700),
        _ if is_outage || rng.u8(..4) == 0 => rng.u64(2..90),
        _ => rng.u64(1..15),
    }
}

fn random_change(rng: &mut Rng) -> Change {
    let changes = [
        Change::Address,
        Change::BrokenBackend,
        Change::Compaction,
        Change::NodeDeleted,
        Change::PodCreated,
        Change::PodDeleted,
        Change::ConfigMapEdited,
        Change::ContainersRestarted,
        Change::AgentRestarted,
    ];
    pick(rng, &changes)
}

fn pick<T: Copy>(rng: &mut Rng, options: &[T]) -> T {
    options[rng.u32(..options.len() as u32) as usize]
}
