//! Draws the steps of a seed.

use std::time::Duration;

use fastrand::Rng;
use husk_tests::card::{Damage, Extent, Region};

const POWER_CUTS: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Uplink {
    Working,
    /// Connections are closed.
    Refusing,
    /// Connections stay open, and their data is dropped.
    Silent,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Uplink(Uplink),
    Unplug,
    Plug,
    /// Waits until the bridge has acknowledged new messages of each connected source.
    Collect,
    /// Waits until the broker has everything that is acknowledged.
    Deliver,
    Pause(Duration),
    /// Cuts the power at the moment of the next acknowledgement, and restores it.
    CutAtAcknowledgement,
    /// Cuts the power and restores it.
    Cut,
    /// Cuts the power, and fails reads until some time after the board has met the first error.
    ReadErrors(Extent),
    /// Fails writes until some time after the board has met the first error.
    WriteErrors(Extent),
    /// Cuts the power, and destroys the content of one block outside the claim.
    LoseBlock(Region, Damage),
    /// Makes a number of blocks reject writes for good.
    WearBlocks(Region, usize),
}

/// Draws steps with [`POWER_CUTS`] cuts. Faults of the uplink and the adapter last across them.
pub(super) fn draw(seed: u64) -> Vec<Step> {
    let mut rng = Rng::with_seed(seed);
    let mut steps = Vec::new();
    let mut card_faults = card_faults(&mut rng);

    for cut in 0..POWER_CUTS {
        if cut % 2 == 1
            && let Some(fault) = card_faults.pop()
        {
            // Without the uplink, the fault meets a backlog.
            steps.extend([Step::Uplink(Uplink::Refusing), Step::Collect, fault, Step::Collect]);
            if !matches!(fault, Step::WriteErrors(_)) {
                continue;
            }
        }

        if rng.u8(..5) == 0 {
            // A cut during the boot or the recovery.
            steps.extend([Step::Pause(Duration::from_millis(rng.u64(..15_000))), Step::Cut]);
            continue;
        }

        steps.push(Step::Collect);
        for _ in 0..rng.u8(1..4) {
            match rng.u8(..7) {
                0 => steps.extend([Step::Uplink(Uplink::Working), Step::Deliver]),
                1 => steps.push(Step::Uplink(Uplink::Working)),
                2 => steps.push(Step::Uplink(Uplink::Refusing)),
                3 => steps.push(Step::Uplink(Uplink::Silent)),
                4 => steps.extend([Step::Unplug, Step::Collect]),
                _ => steps.extend([Step::Unplug, Step::Plug, Step::Collect]),
            }
        }

        steps.push(Step::Pause(Duration::from_millis(rng.u64(..2_000))));
        steps.push(if rng.bool() { Step::CutAtAcknowledgement } else { Step::Cut });
    }

    steps.extend([Step::Collect, Step::WearBlocks(Region::Store, 8), Step::WearBlocks(Region::Claims, 4)]);
    steps.extend([Step::Uplink(Uplink::Working), Step::Plug, Step::Collect, Step::Deliver]);

    // No repair helps against this, so the board ends up running from a read-only card.
    steps.extend([Step::WearBlocks(Region::StoreInodes, 1), Step::Cut, Step::Collect, Step::Deliver]);
    steps
}

/// Draws faults from which the card recovers, in random order.
fn card_faults(rng: &mut Rng) -> Vec<Step> {
    let mut metadata = [Region::Inodes, Region::Directories, Region::Groups];
    rng.shuffle(&mut metadata);
    let damage = rng.choice([Damage::Unreadable, Damage::Zeroes, Damage::Noise]).expect("an option");

    let mut faults = vec![
        Step::ReadErrors(Extent::All(if rng.bool() { Region::Store } else { Region::Files })),
        Step::ReadErrors(Extent::All(Region::Queue)),
        Step::ReadErrors(Extent::All(metadata[0])),
        Step::WriteErrors(Extent::All(Region::Claims)),
        Step::WriteErrors(if rng.bool() { Extent::All(Region::Journal) } else { Extent::Percent(30) }),
        Step::LoseBlock(Region::Store, Damage::Unreadable),
        Step::LoseBlock(if rng.bool() { Region::StoreInodes } else { metadata[1] }, damage),
    ];
    rng.shuffle(&mut faults);
    faults
}
