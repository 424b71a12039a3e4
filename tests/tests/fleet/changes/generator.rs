//! Draws the changes and the faults of a run from its seed.

use std::time::Duration;

use fastrand::Rng;

use crate::fleet::releases::Flaw;

/// Number of changes in a round, which has a good and a bad change of each kind, and three further bad releases.
pub(super) const ROUND: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Release(Option<Flaw>),
    Settings,
    KeyRotation,
    BadDocument(Mistake),
}

/// The mistake in a bad settings document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    EvictsEveryPod,
    UnreachableRelay,
    /// It replaces the trusted key with one that has signed no image.
    RemovesKeyInUse,
    ForeignSigner,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    PowerCut,
    LinkOutage(Duration),
    RegistryOutage(Duration),
    MeterOutage(Duration),
    /// The operator's command is killed, and run again.
    Interruption,
}

/// An outage that lasts beyond the deadline of a release's trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// The meter of every site is off, from before the rollout until that has ended.
    Meter,
    /// The broker is away for the same time.
    Broker,
    /// The first device that starts the release loses its link for two deadlines, which may reach into later steps.
    Link,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) change: Change,
    pub(super) outage: Option<Outage>,
    /// The indices of the devices that are offline throughout the step.
    pub(super) offline: Vec<usize>,
    /// The faults, each with the time since the previous one.
    pub(super) faults: Vec<(Duration, Fault)>,
}

impl Step {
    /// Returns the deadline for the trial of this step's release.
    pub(super) fn deadline(&self) -> Duration {
        Duration::from_secs(if self.change == Change::Release(None) { 60 } else { 30 })
    }
}

pub(super) fn steps(rng: &mut Rng, count: usize, devices: usize) -> Vec<Step> {
    let absent = devices / 5;
    let mut order = Vec::from_iter(0..devices);
    rng.shuffle(&mut order);

    let mut changes = Vec::new();
    let mut steps = Vec::new();
    for index in 0..count {
        if changes.is_empty() {
            changes = round(rng);
        }
        // Half of the offline devices return, and others take their places.
        if index % 2 == 0 {
            rng.shuffle(&mut order[..absent]);
            order.rotate_left(absent.div_ceil(2));
        }

        let faults = (0..3 + devices / 10).map(|_| (Duration::from_secs(rng.u64(2..14)), fault(rng))).collect();
        let (change, outage) = changes.remove(0);
        steps.push(Step { change, outage, offline: order[..absent].to_vec(), faults });
    }
    steps
}

fn round(rng: &mut Rng) -> Vec<(Change, Option<Outage>)> {
    let after_hand_over = [Flaw::Crash, Flaw::NeverReady, Flaw::TinyMemoryLimit];
    let before_hand_over =
        [Flaw::MistypedTag, Flaw::MissingConfigMap, Flaw::MisspeltPeripheral, Flaw::MissingServiceAccount];

    // The meter's outage masks a wrong map, and the broker's a wrong password.
    let mut outages = [Outage::Meter, Outage::Broker, Outage::Link];
    rng.shuffle(&mut outages);

    let mut changes: [_; ROUND] = [
        (Change::Release(None), Some(outages[0])),
        (Change::Release(Some(Flaw::WrongPassword)), Some(outages[1])),
        (Change::Release(Some(Flaw::WrongMap)), Some(outages[2])),
        (Change::Release(rng.choice(after_hand_over)), None),
        (Change::Release(rng.choice(before_hand_over)), None),
        (Change::Settings, None),
        (Change::BadDocument(if rng.u8(..3) > 0 { Mistake::EvictsEveryPod } else { Mistake::UnreachableRelay }), None),
        (Change::KeyRotation, None),
        (Change::BadDocument(if rng.u8(..3) > 0 { Mistake::RemovesKeyInUse } else { Mistake::ForeignSigner }), None),
    ];
    rng.shuffle(&mut changes);
    changes.into()
}

fn fault(rng: &mut Rng) -> Fault {
    let length = Duration::from_secs(rng.u64(2..10));

    match rng.u8(..9) {
        0..3 => Fault::PowerCut,
        3..6 => Fault::LinkOutage(length),
        6 => Fault::RegistryOutage(length),
        7 => Fault::MeterOutage(length),
        _ => Fault::Interruption,
    }
}
