//! Selects, builds and tests the boards of each tier of `cargo xtask test`: two boards by default, and every board with
//! `--all`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use super::board::Board;
use super::husk::Flavour;
use super::mcu::Mcu;
use super::{image, machine, update_file};
use crate::guests;
use crate::nextest::Suite;
use crate::run::{build, target_dir};
use crate::test::Tier;

/// The Linux board and the microcontroller of the default tier.
const DEFAULT_BOARDS: [&str; 2] = ["virt-aarch64", "netduinoplus2"];

/// The board that also runs the long tests in the full tier.
const LONG_TESTS_BOARD: &str = "virt-aarch64";
/// Selects the board tests other than the long ones, which join a cluster or update the system. One update remains.
const WITHOUT_LONG_TESTS: &str = "not test(/^cluster::|^outage::|^budget::joined_|^uplink::|^wifi::|^time::(cron|future|saved)_|^update|^unattended::|^storage::recurring_/) | test(/^update::delta_/)";

/// Returns whether the tier includes the board.
pub(super) fn includes(tier: Tier, board: &str) -> bool {
    tier == Tier::All || DEFAULT_BOARDS.contains(&board)
}

/// Returns the path of the file that tells the tests how to start a board.
pub(super) fn description(board: &str) -> PathBuf {
    target_dir().join("boards").join(board).join("machine.json")
}

fn boards(tier: Tier) -> Result<(Vec<Board>, Vec<Mcu>)> {
    let (mut linux, mut mcus) = (Board::all()?, Mcu::all()?);
    linux.retain(|board| includes(tier, &board.name));
    mcus.retain(|board| includes(tier, &board.name));
    Ok((linux, mcus))
}

/// A running `cargo xtask boards prepare`. It is a separate process so that its CPU time is not charged to other steps.
pub(crate) struct Preparation(Child);

impl Preparation {
    pub(crate) fn start(tier: Tier) -> Result<Self> {
        // Only a successful build writes a description, so an image from an earlier run is never tested.
        for (name, _) in testable(tier)? {
            let file = description(&name);
            if file.exists() {
                fs::remove_file(&file).with_context(|| format!("could not remove {}", file.display()))?;
            }
        }
        // Unlike `env::current_exe`, this path still works after cargo has replaced the executable.
        let xtask = format!("/proc/{}/exe", std::process::id());
        // Husk compiles modules at a reduced priority, so a build at normal priority would make tests time out.
        let mut prepare = Command::new("nice");
        prepare.args(["-n", "19", &xtask]);
        prepare.args(["boards", "prepare"]).args((tier == Tier::All).then_some("--all")).stdin(Stdio::null());
        prepare.spawn().map(Self).context("could not start `xtask boards prepare`")
    }

    pub(crate) fn wait(mut self) -> Result<()> {
        let status = self.0.wait()?;
        ensure!(status.success(), "`xtask boards prepare` failed ({status}); its error is in the output above");
        Ok(())
    }
}

/// Builds the images and the firmware of a tier, and installs the emulators.
pub(super) fn prepare(tier: Tier) -> Result<()> {
    let (linux, mcus) = boards(tier)?;
    // Boards with the same target share a build directory and downloads, so they are built in sequence.
    let mut by_target: BTreeMap<&str, Vec<&Board>> = BTreeMap::new();
    for board in &linux {
        by_target.entry(&board.target).or_default().push(board);
    }
    if tier == Tier::All {
        // This shares the board's scratch files, so it does not run in parallel with its build.
        super::wifi::prepare_tests(&Board::find(LONG_TESTS_BOARD)?)?;
    }
    let failed: Vec<&str> = thread::scope(|scope| {
        let threads: Vec<_> = (by_target.values())
            .map(|boards| {
                let failed = boards.iter().filter_map(|board| log_failure(&board.name, prepare_linux(board)));
                scope.spawn(|| failed.collect::<Vec<_>>())
            })
            .collect();
        let failed = mcus.iter().filter_map(|mcu| log_failure(&mcu.name, mcu.build().and_then(|()| mcu.prepare())));
        let mut failed: Vec<_> = failed.collect();
        failed.extend(threads.into_iter().flat_map(|thread| thread.join().expect("a build thread panicked")));
        failed
    });
    ensure!(failed.is_empty(), "could not build {}; the causes are above", failed.join(", "));
    Ok(())
}

fn prepare_linux(board: &Board) -> Result<()> {
    let image = image::build(board, Flavour::RunOnly, update_file::default_version()?)?;
    if board.card.is_some() { image.make_disk(board, None) } else { machine::prepare(board, &image) }
}

fn log_failure(board: &str, result: Result<()>) -> Option<&str> {
    result.inspect_err(|error| eprintln!("error: board {board}: {error:#}")).err().map(|_| board)
}

/// Returns the name and the test target of each board of the tier that runs under an emulator.
fn testable(tier: Tier) -> Result<Vec<(String, &'static str)>> {
    let (linux, mcus) = boards(tier)?;
    let linux = linux.into_iter().filter(|board| board.card.is_none()).map(|board| (board.name, "boards"));
    Ok(linux.chain(mcus.into_iter().filter(Mcu::is_emulated).map(|mcu| (mcu.name, "mcu"))).collect())
}

/// Builds the programs that board tests start, and returns the tests of each board that a [`Preparation`] has built.
pub(crate) fn suites(tier: Tier) -> Result<Vec<Result<Suite>>> {
    guests::build_all()?;
    build("husk")?;
    let suite = |(name, target): (String, &str)| {
        let file = description(&name);
        ensure!(file.is_file(), "{name} was not tested, because its image did not build");
        let suite = Suite::board(&name, target, file);
        let has_long_tests = tier == Tier::All && name == LONG_TESTS_BOARD;
        Ok(if has_long_tests {
            suite.with_path(crate::browser::install()?)
        } else {
            suite.filtered(WITHOUT_LONG_TESTS)
        })
    };
    Ok(testable(tier)?.into_iter().map(suite).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_tier_has_one_board_of_each_kind() {
        let default = testable(Tier::Default).expect("the boards");
        assert_eq!(default, [("virt-aarch64".to_owned(), "boards"), ("netduinoplus2".to_owned(), "mcu")]);
        let all = testable(Tier::All).expect("the boards");
        assert!(["virt-riscv64", "virt-riscv32"].iter().all(|wanted| all.iter().any(|(name, _)| name == wanted)));
    }
}
