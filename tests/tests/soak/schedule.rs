//! Draws the faults of a seed. All times are seconds on the agent's clock.

use std::fmt;
use std::ops::Range;

use fastrand::Rng;

/// Length of the longest faults. It exceeds every timeout, back-off and report interval of an unmetered node.
const LONGEST: u64 = 16 * 60;
/// Time at which all faults have ended.
pub(crate) const END: u64 = LONGEST + 2 * 60;
const DAY: i64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Standalone,
    Joined,
}

/// A resource of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Space {
    Blocks,
    Inodes,
}

/// A fault that lasts for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    DroppedPackets,
    SlowLink { delay_millis: u64, loss_percent: u64 },
    FullDisk(Space),
    ClockJump { seconds: i64 },
    MissingSecret,
    UnpluggedAdapter,
}

/// A fault that happens at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Incident {
    Kill,
    /// A kill that also loses all writes that were not flushed, and changes the boot ID.
    PowerCut,
    /// A power cut that also damages one sector.
    DamagedSector,
    AddressChange,
    ExpiredCertificate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Begin(Condition),
    End(Condition),
    Once(Incident),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    pub(crate) seed: u64,
    pub(crate) mode: Mode,
    /// The steps with their times, in order.
    pub(crate) steps: Vec<(u64, Step)>,
}

impl Schedule {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mode = if seed.is_multiple_of(2) { Mode::Standalone } else { Mode::Joined };
        let mut steps = Vec::new();

        // The first condition is a long one. Every other fault begins during an earlier condition.
        let mut spans: Vec<Range<u64>> = Vec::new();
        for condition in conditions(&mut rng, mode) {
            let (begin, length) = match rng.choice(&spans) {
                None => (rng.u64(..60), LONGEST),
                Some(span) => (rng.u64(span.clone()), pick(&mut rng, [20, 120, 400, LONGEST])),
            };
            let end = END.min(begin + length);
            steps.extend([(begin, Step::Begin(condition)), (end, Step::End(condition))]);
            spans.push(begin..end);
        }

        for incident in incidents(&mut rng, mode) {
            let span = rng.choice(&spans).expect("a condition");
            steps.push((rng.u64(span.clone()), Step::Once(incident)));
        }

        steps.sort_by_key(|(time, _)| *time);
        Self { seed, mode, steps }
    }
}

fn conditions(rng: &mut Rng, mode: Mode) -> Vec<Condition> {
    let mut conditions = vec![
        Condition::FullDisk(pick(rng, [Space::Blocks, Space::Blocks, Space::Inodes])),
        Condition::ClockJump { seconds: pick(rng, [-50 * 365 * DAY, -3600, 3 * DAY, 5 * 365 * DAY]) },
        Condition::MissingSecret,
        Condition::UnpluggedAdapter,
    ];
    if mode == Mode::Joined {
        conditions
            .push(Condition::SlowLink { delay_millis: pick(rng, [300, 1500, 6000]), loss_percent: rng.u64(..20) });
    }
    rng.shuffle(&mut conditions);
    conditions.truncate(rng.usize(2..=conditions.len()));

    if mode == Mode::Joined {
        conditions.insert(rng.usize(..2), Condition::DroppedPackets);
    }
    conditions
}

fn incidents(rng: &mut Rng, mode: Mode) -> Vec<Incident> {
    let mut incidents = vec![Incident::AddressChange; rng.usize(..3)];
    if mode == Mode::Joined && rng.bool() {
        incidents.push(Incident::ExpiredCertificate);
    }

    // A restart hides hangs and leaks, so a third of the agents run through.
    if rng.u8(..3) > 0 {
        incidents.push(Incident::DamagedSector);
        for _ in 0..rng.u8(..5) {
            incidents.push(pick(rng, [Incident::Kill, Incident::PowerCut]));
        }
    }
    incidents
}

fn pick<T, const N: usize>(rng: &mut Rng, options: [T; N]) -> T {
    rng.choice(options).expect("an option")
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "schedule ({:?}):", self.mode)?;
        self.steps.iter().try_for_each(|(time, step)| writeln!(f, "  {:2}m{:02}s  {step:?}", time / 60, time % 60))
    }
}

#[test]
fn every_fault_overlaps_another_and_ends() {
    for seed in 0..1000 {
        let schedule = Schedule::draw(seed);
        assert_eq!(schedule, Schedule::draw(seed));

        let mut active = 0;
        for (index, (_, step)) in schedule.steps.iter().enumerate() {
            assert!(index == 0 || active > 0, "{schedule}");
            active += match step {
                Step::Begin(_) => 1,
                Step::End(_) => -1,
                Step::Once(_) => 0,
            };
        }
        assert_eq!(active, 0, "{schedule}");
    }
}
