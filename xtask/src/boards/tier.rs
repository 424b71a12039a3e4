//! Builds and tests the boards of the default tier and of each shard of `cargo xtask test`.

mod selection;
mod test_sets;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

pub(crate) use self::selection::Selection;
use self::selection::{DEFAULT_MCU, MAIN_BOARD, linux_packages};
use self::test_sets::TestSet;
use super::board::{Board, Optimization};
use super::husk::Flavour;
use super::mcu::Mcu;
use super::{host, image, machine, overlays};
use crate::missing::{self, Missing, Policy};
use crate::nextest::{SYSTEM_SOURCES, Suite};
use crate::run::{build_tested_binaries, target_dir};
use crate::tier::Tier;
use crate::{debian, guests, packages, setup, sysroot};

/// Returns whether the tier includes the microcontroller.
pub(super) fn includes(tier: Tier, board: &str) -> bool {
    tier == Tier::All || board == DEFAULT_MCU
}

/// Returns the path of the file that tells the tests how to start a board.
pub(super) fn description(board: &str) -> PathBuf {
    target_dir().join("boards").join(board).join("machine.json")
}

/// Returns whether this machine can fetch the Debian packages that an image of a Linux board consists of.
fn can_fetch_images() -> bool {
    debian::has_archive()
}

/// Installs the prerequisites of a Linux board, or returns [`Missing`].
pub(super) fn check_linux(board: &Board) -> Result<()> {
    let check = || {
        if !can_fetch_images() {
            return Err(Missing::error("the image needs apt and Debian's archive; see docs/guide/boards.md"));
        }
        packages::install(&linux_packages(board).iter().map(String::as_str).collect::<Vec<_>>())?;
        sysroot::sources().map(drop)
    };
    check().with_context(|| board.name.clone())
}

/// Installs the prerequisites of a microcontroller, or returns [`Missing`].
fn check_mcu(mcu: &Mcu) -> Result<()> {
    mcu.install_emulator().and_then(|()| sysroot::sources().map(drop)).with_context(|| mcu.name.clone())
}

/// Installs the prerequisites of the boards, and returns one [`Missing`] for all boards that cannot be built here.
pub(crate) fn check_prerequisites(selection: &Selection) -> Result<()> {
    let mut reasons = Vec::new();
    for result in selection.linux()?.iter().map(check_linux).chain(selection.mcus()?.iter().map(check_mcu)) {
        reasons.extend(Policy::Skip.skip_reason(result)?);
    }
    Missing::all(&reasons)
}

/// A running `cargo xtask boards prepare`. It is a separate process so that its CPU time is not charged to other steps.
pub(crate) struct Preparation(Child);

impl Preparation {
    pub(crate) fn start(selection: &Selection) -> Result<Self> {
        // Only a successful build writes a description, so an image from an earlier run is never tested.
        for suite in testable(selection)? {
            let file = description(suite.board.name());
            if file.exists() {
                fs::remove_file(&file).with_context(|| format!("could not remove {}", file.display()))?;
            }
        }
        // Unlike `env::current_exe`, this path still works after cargo has replaced the executable.
        let xtask = format!("/proc/{}/exe", std::process::id());
        // Husk compiles modules at a reduced priority, so a build at normal priority would make tests time out.
        let mut prepare = Command::new("nice");
        prepare.args(["-n", "19", &xtask]);
        prepare.args(["boards", "prepare"]).args(selection.to_args()).stdin(Stdio::null());
        prepare.spawn().map(Self).context("could not start `xtask boards prepare`")
    }

    pub(crate) fn wait(mut self) -> Result<()> {
        let status = self.0.wait()?;
        ensure!(status.success(), "`xtask boards prepare` failed ({status}); its error is in the output above");
        Ok(())
    }
}

/// Builds the images and the firmware whose prerequisites are present, and installs the emulators.
pub(super) fn prepare(selection: &Selection) -> Result<()> {
    missing::warn(check_prerequisites(selection))?;
    let linux: Vec<_> = selection.linux()?.into_iter().filter(|board| check_linux(board).is_ok()).collect();
    let mcus: Vec<_> = selection.mcus()?.into_iter().filter(|mcu| check_mcu(mcu).is_ok()).collect();

    // Boards with the same target share a build directory and downloads, so they are built in sequence.
    let mut by_target: BTreeMap<&str, Vec<&Board>> = BTreeMap::new();
    for board in &linux {
        by_target.entry(&board.target).or_default().push(board);
    }

    // The fixtures share the board's scratch files, so they are not built in parallel with it.
    for board in &linux {
        prepare_fixtures(board, selection.tests(&board.name))?;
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

/// Builds the [`MAIN_BOARD`] without LTO, and returns the path of its description.
pub(crate) fn prepare_main_board() -> Result<PathBuf> {
    let mut board = Board::find(MAIN_BOARD)?;
    board.set_optimization(Optimization::Quick);

    check_linux(&board)?;
    prepare_linux(&board)?;
    Ok(description(MAIN_BOARD))
}

/// Builds the files that a set of tests needs in addition to the board's image.
fn prepare_fixtures(board: &Board, tests: TestSet) -> Result<()> {
    if tests.includes(TestSet::Network) {
        super::wifi::prepare_tests(board)?;
    }
    if tests.includes(TestSet::Gateway) {
        super::mcu::prepare_for_gateway()?;
    }
    if tests.includes(TestSet::Upgrade) {
        super::released::prepare(board)?;
    }
    Ok(())
}

fn prepare_linux(board: &Board) -> Result<()> {
    overlays::check(board)?;

    let image = match board.name.as_str() {
        host::NAME => host::build(board)?,
        _ => image::build_for_tests(board, Flavour::WithCompiler)?,
    };
    if board.is_testable() { machine::prepare(board, &image) } else { image.make_disk(board, None) }
}

fn log_failure(board: &str, result: Result<()>) -> Option<&str> {
    result.inspect_err(|error| eprintln!("error: board {board}: {error:#}")).err().map(|_| board)
}

/// A board that runs under an emulator.
enum Emulated {
    Linux(Box<Board>, TestSet),
    /// A microcontroller, with the nextest filter expression of its tests.
    Mcu(Mcu, &'static str),
}

impl Emulated {
    fn name(&self) -> &str {
        match self {
            Self::Linux(board, _) => &board.name,
            Self::Mcu(mcu, _) => &mcu.name,
        }
    }

    fn test_target(&self) -> &'static str {
        match self {
            Self::Linux(..) => "boards",
            Self::Mcu(..) => "mcu",
        }
    }
}

/// The tests of one board in a selection.
pub(crate) struct BoardSuite {
    /// Name under which the results are recorded. It differs between shards, so that they keep each other's results.
    pub(crate) name: String,
    board: Emulated,
}

impl BoardSuite {
    /// Returns the root source file of the tests, relative to the repository.
    pub(crate) fn source(&self) -> String {
        format!("{SYSTEM_SOURCES}/{}/mod.rs", self.board.test_target())
    }

    /// Builds the programs that the tests start, and returns the tests of the image that a [`Preparation`] has built.
    pub(crate) fn prepare(&self) -> Result<Suite> {
        let name = self.board.name();
        match &self.board {
            Emulated::Linux(board, _) => check_linux(board)?,
            Emulated::Mcu(mcu, _) => check_mcu(mcu)?,
        }

        let file = description(name);
        ensure!(file.is_file(), "{name} was not tested, because its image did not build");

        setup::clang().with_context(|| format!("{name}: the test guests are written in C"))?;
        guests::build_all()?;
        build_tested_binaries()?;

        let suite = Suite::board(&self.name, self.board.test_target(), file);
        let tests = match self.board {
            Emulated::Linux(_, tests) => tests,
            Emulated::Mcu(ref mcu, filter) => {
                return Ok(suite.filtered(&format!("({filter}) & ({})", mcu.test_filter())));
            }
        };

        let path = if tests.includes(TestSet::Update) { crate::browser::install()? } else { None };
        Ok(suite.filtered(&tests.filter()).with_path(path))
    }
}

/// Returns the tests of each selected board that runs under an emulator.
pub(crate) fn testable(selection: &Selection) -> Result<Vec<BoardSuite>> {
    let linux = selection.linux()?.into_iter().filter(Board::is_testable).map(|board| {
        let tests = selection.tests(&board.name);
        Emulated::Linux(Box::new(board), tests)
    });
    let mcus =
        selection.mcus()?.into_iter().filter(Mcu::is_emulated).map(|mcu| Emulated::Mcu(mcu, selection.mcu_filter()));

    let suite = |board: Emulated| BoardSuite { name: selection.suite_name(board.name()), board };
    Ok(linux.chain(mcus).map(suite).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn default_tier_has_one_board_of_each_kind() {
        let suites = testable(&Selection::Default).expect("the boards");
        let boards: Vec<_> = suites.iter().map(|suite| (suite.board.name(), suite.board.test_target())).collect();
        assert_eq!(boards, [(host::NAME, "boards"), ("netduinoplus2", "mcu")]);
        assert!(suites.iter().all(|suite| crate::run::root().join(suite.source()).is_file()));
    }

    #[test]
    fn shards_record_results_under_distinct_names() {
        let mut names = BTreeSet::new();
        for selection in Selection::shards().expect("the shards").iter().chain([&Selection::Default]) {
            for suite in testable(selection).expect("the boards") {
                assert!(names.insert(suite.name.clone()), "{}", suite.name);
            }
        }
    }
}
