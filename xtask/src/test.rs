//! `cargo xtask test`: the checks that CI runs, and with `--all` the slow ones as well.

mod report;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use pico_args::Arguments;

use self::report::{StepResult, Summary, Times};
use crate::boards::tier::{self, Preparation};
use crate::conformance::conformance;
use crate::nextest::Suite;
use crate::run::{build, cargo, line, run};
use crate::sim::sim;
use crate::tests_run::TestsRun;
use crate::vectors::vectors;
use crate::{Task, bench, boards, browser, compat, fuzz, guests, languages, python, setup};

pub(crate) const TASK: Task = Task {
    name: "test",
    summary: "Run the checks of CI; --all adds the slow ones",
    help: "\
Usage: cargo xtask test [--all] [STEP...]

Without a STEP, runs the default tier, or with --all every step. The steps, in order:

  setup        install the toolchains and the programs that tests need
  format       rustfmt
  python       ruff and mypy
  javascript   oxlint and TypeScript, for the status page
  no-std       clippy for the firmware of one microcontroller (--all: each emulated one)
  guests       compile the example guests to WebAssembly
  images       start building the images for `boards` in the background
  clippy       clippy for the workspace and the guests (--all: and the benchmark programs)
  docs         (--all) rustdoc without warnings
  husk         build the program, which some tests start
  tests        the workspace's tests and doc tests
  vectors      compare decisions with the results of upstream's functions
  fuzz         (--all) build the fuzz targets and run each on 500 fixed inputs
  sim          two million steps of random pods in virtual time (--all: ten million)
  guest-tests  the guests' own tests, compiled for this machine
  install      (--all) install husk outside the checkout and run pods with it
  clients      (--all) test the agent with Helm, k9s and ORAS, which micromamba, mamba or conda
               installs unless they are on the PATH, and with Buildah, Skopeo and the Python client
  browser      (--all) test the status page in Chromium
  languages    (--all) lint, build and run the guests in Go, Python, JavaScript and Zig
  compat       (--all) compile the released examples, guests and board crates
  boards       test one emulated Linux board and one microcontroller (--all: every board)
  conformance  check that each claimed row has a test that passed, and docs/conformance.md

A failed step does not stop later ones, except for `setup` and `guests`. The summary gives the
wall and CPU time of each step and names each test that failed or was skipped. A test whose
prerequisite is missing is skipped, or fails under CI=true.",
    run: test,
};

/// The test target of the installation tests, which only `--all` runs.
pub(crate) const INSTALL: &str = "install";

/// How much is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    Default,
    All,
}

struct Step {
    name: &'static str,
    /// Lowest tier that includes the step.
    tier: Tier,
    /// Whether the run ends if the step fails.
    is_required: bool,
    run: fn(&mut Run) -> Result<()>,
}

impl Step {
    const fn new(name: &'static str, tier: Tier, run: fn(&mut Run) -> Result<()>) -> Self {
        Self { name, tier, is_required: false, run }
    }

    const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

const IMAGES: &str = "images";
const BOARDS: &str = "boards";

/// `images` follows the last required step, so that a run which ends early leaves no build behind. It starts as early
/// as that allows, because each image ends in minutes of single-threaded linking, which later steps overlap.
const STEPS: &[Step] = &[
    Step::new("setup", Tier::Default, |_| setup::install_all()).required(),
    Step::new("format", Tier::Default, |_| format()),
    Step::new("python", Tier::Default, |_| python::check()),
    Step::new("javascript", Tier::Default, |_| browser::lint()),
    Step::new("no-std", Tier::Default, |run| boards::mcu::clippy(run.tier)),
    Step::new("guests", Tier::Default, |_| guests::build_all()).required(),
    Step::new(IMAGES, Tier::Default, Run::start_images),
    Step::new("clippy", Tier::Default, |run| clippy(run.tier)),
    Step::new("docs", Tier::All, |_| docs()),
    Step::new("husk", Tier::Default, |_| build("husk").map(drop)),
    Step::new("tests", Tier::Default, Run::workspace_tests),
    Step::new("vectors", Tier::Default, |_| vectors(&[])),
    Step::new("fuzz", Tier::All, |_| fuzz::short()),
    Step::new("sim", Tier::Default, |run| simulate(run.tier)),
    Step::new("guest-tests", Tier::Default, Run::guest_tests),
    Step::new(INSTALL, Tier::All, |run| run.suite(&Suite::target(INSTALL))),
    Step::new("clients", Tier::All, |run| setup::clients().and_then(|()| run.suite(&Suite::target("clients")))),
    Step::new("browser", Tier::All, |run| run.suite(&Suite::target("browser").with_path(browser::install()?))),
    Step::new("languages", Tier::All, Run::language_tests),
    Step::new("compat", Tier::All, |_| compat::check()),
    Step::new(BOARDS, Tier::Default, Run::board_tests),
    Step::new("conformance", Tier::Default, |_| conformance(true)),
];

/// The state that steps share.
struct Run {
    tier: Tier,
    summary: Summary,
    images: Option<Preparation>,
}

fn test(mut arguments: Arguments) -> Result<()> {
    let tier = if arguments.contains("--all") { Tier::All } else { Tier::Default };
    let names = arguments.finish();
    let steps = select(tier, &names)?;
    if names.is_empty() {
        // Results of suites that this tier does not run must not earn conformance rows.
        TestsRun::clear()?;
    }
    let mut run = Run { tier, summary: Summary::default(), images: None };
    for (index, step) in steps.iter().enumerate() {
        if step.name == BOARDS {
            run.finish_images();
        }
        eprintln!("\n==== {} ({} of {})", step.name, index + 1, steps.len());
        let mut times = Times::default();
        let is_ok = log_result(step.name, times.measure(|| (step.run)(&mut run)));
        run.summary.steps.push(StepResult { name: step.name, times, is_ok });
        if !is_ok && step.is_required {
            eprintln!("==== the remaining steps depend on {} and are not run", step.name);
            break;
        }
    }
    run.finish_images();
    println!("{}", run.summary.text());
    // `main` would print an error after the totals, which have to stay the last line.
    if !run.summary.is_ok() {
        std::process::exit(1);
    }
    Ok(())
}

/// Returns the named steps, or all steps of the tier if none is named. `boards` implies `images`.
fn select(tier: Tier, names: &[OsString]) -> Result<Vec<&'static Step>> {
    if names.is_empty() {
        return Ok(STEPS.iter().filter(|step| step.tier <= tier).collect());
    }
    let find = |name: &str| {
        let step_names = || STEPS.iter().map(|step| step.name).collect::<Vec<_>>().join(", ");
        let step = STEPS.iter().find(|step| step.name == name);
        step.with_context(|| format!("there is no step {name:?}; the steps are {}", step_names()))
    };
    let mut steps: Vec<&Step> = Vec::new();
    for name in names {
        if name == BOARDS && !steps.iter().any(|step| step.name == IMAGES) {
            steps.push(find(IMAGES)?);
        }
        steps.push(find(&name.to_string_lossy())?);
    }
    Ok(steps)
}

/// Prints the result of a step and returns whether it succeeded.
fn log_result(step: &str, result: Result<()>) -> bool {
    match &result {
        Ok(()) => eprintln!("==== {step}: ok"),
        Err(error) => eprintln!("==== {step}: FAILED: {error:#}"),
    }
    result.is_ok()
}

impl Run {
    fn start_images(&mut self) -> Result<()> {
        if self.images.is_none() {
            self.images = Some(Preparation::start(self.tier)?);
        }
        Ok(())
    }

    /// Waits for the background build, and adds the wait and all of the build's CPU time to the step `images`.
    fn finish_images(&mut self) {
        let Some(images) = self.images.take() else { return };
        let Some(step) = self.summary.steps.iter_mut().find(|step| step.name == IMAGES) else { return };
        eprintln!("\n==== waiting for {IMAGES}");
        step.is_ok &= log_result(IMAGES, step.times.measure(|| images.wait()));
    }

    fn workspace_tests(&mut self) -> Result<()> {
        let tests = self.suite(&Suite::workspace());
        tests.and(self.doc_tests(workspace("test")))
    }

    fn guest_tests(&mut self) -> Result<()> {
        let tests = self.suite(&Suite::new("guests", guests_manifest(), guests_target_dir()));
        tests.and(self.doc_tests(native_guests("test")))
    }

    fn language_tests(&mut self) -> Result<()> {
        languages::build_all()?;
        self.suite(&Suite::target("languages"))
    }

    fn board_tests(&mut self) -> Result<()> {
        // Collected first, so that one failing board does not keep the others from being tested.
        let results: Vec<_> = tier::suites(self.tier)?.into_iter().map(|suite| self.suite(&suite?)).collect();
        results.into_iter().collect()
    }

    fn suite(&mut self, suite: &Suite) -> Result<()> {
        eprintln!("---- {}", suite.name);
        let report = TestsRun::record(suite)?;
        self.summary.add_cases(&suite.name, &report.cases);
        report.status
    }

    /// Runs the doc tests, which nextest does not support.
    fn doc_tests(&mut self, mut cargo_test: Command) -> Result<()> {
        cargo_test.args(["--doc", "--no-fail-fast", "--quiet"]).stderr(Stdio::inherit());
        let output = cargo_test.output().context("could not start cargo")?;
        let text = String::from_utf8_lossy(&output.stdout);
        self.summary.add_doc_tests(&text);
        ensure!(output.status.success(), "`{}` failed ({}):\n{text}", line(&cargo_test), output.status);
        Ok(())
    }
}

fn simulate(tier: Tier) -> Result<()> {
    let steps = if tier == Tier::All { "10000000" } else { "2000000" };
    sim(&["--steps".into(), steps.into()])
}

fn format() -> Result<()> {
    run(cargo().args(["fmt", "--all", "--check"]))?;
    run(cargo().args(["fmt", "--check", "--manifest-path"]).arg(fuzz::manifest()))?;
    run(cargo().args(["fmt", "--check", "--manifest-path"]).arg(bench::compute::manifest()))?;
    run(cargo().args(["fmt", "--all", "--check", "--manifest-path"]).arg(boards::mcu::manifest()))?;
    run(cargo().args(["fmt", "--all", "--check", "--manifest-path"]).arg(guests_manifest()))
}

fn clippy(tier: Tier) -> Result<()> {
    run(workspace("clippy").args(["--all-targets", "--", "-D", "warnings"]))?;
    run(native_guests("clippy").args(["--all-targets", "--", "-D", "warnings"]))?;
    if tier == Tier::All { bench::compute::clippy() } else { Ok(()) }
}

fn docs() -> Result<()> {
    const STRICT: (&str, &str) = ("RUSTDOCFLAGS", "-D warnings");
    // With `--examples`, cargo selects the same features as for clippy and checks no dependency again.
    run(workspace("doc").args(["--no-deps", "--lib", "--bins", "--examples"]).env(STRICT.0, STRICT.1))?;
    run(native_guests("doc").arg("--no-deps").env(STRICT.0, STRICT.1))
}

/// The guests are a separate workspace, because cargo compiles a workspace for one target.
fn guests_manifest() -> PathBuf {
    guests::sources().join("Cargo.toml")
}

fn guests_target_dir() -> PathBuf {
    guests::dir().join("build")
}

/// Returns a cargo command that compiles the guests for this machine.
fn native_guests(subcommand: &str) -> Command {
    let mut command = workspace(subcommand);
    command.arg("--manifest-path").arg(guests_manifest()).arg("--target-dir").arg(guests_target_dir());
    command
}

/// Returns a cargo command for the whole workspace.
fn workspace(subcommand: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--workspace"]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(tier: Tier, names: &[&str]) -> String {
        let names: Vec<OsString> = names.iter().map(Into::into).collect();
        select(tier, &names).expect("known steps").iter().map(|step| step.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_all_runs_the_slow_steps() {
        let default = "setup format python javascript no-std guests images clippy husk tests vectors sim guest-tests \
                       boards conformance";
        assert_eq!(selected(Tier::Default, &[]), default);
        assert!(selected(Tier::All, &[]).contains(" clients browser languages "));
        assert_eq!(selected(Tier::All, &[]).split(' ').count(), STEPS.len());
    }

    #[test]
    fn any_step_can_be_named() {
        assert_eq!(selected(Tier::Default, &["fuzz", "docs"]), "fuzz docs");
        assert_eq!(selected(Tier::Default, &["boards"]), "images boards");
        assert_eq!(selected(Tier::Default, &["images", "sim", "boards"]), "images sim boards");
        assert!(select(Tier::Default, &["--al".into()]).is_err());
    }

    #[test]
    fn help_lists_every_step() {
        for step in STEPS {
            assert!(TASK.help.contains(&format!("\n  {} ", step.name)), "{}", step.name);
        }
    }
}
