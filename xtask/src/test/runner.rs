//! Runs the steps of one plan.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::commands::{guests_manifest, guests_target_dir, native_guests};
use super::plan::{Part, Plan};
use super::report::{Status, StepResult, Summary, Times};
use super::slow;
use super::steps::{BOARDS, IMAGES};
use crate::boards::tier::{self, BoardSuite, Preparation};
use crate::missing::Policy;
use crate::nextest::Suite;
use crate::run::{line, workspace};
use crate::tests_run::TestsRun;
use crate::{guests, languages, setup};

/// The state that the steps of a plan share.
pub(super) struct Run<'a> {
    pub(super) plan: &'a Plan,
    summary: &'a mut Summary,
    images: Option<Preparation>,
    /// The reasons for which the current step has left something out.
    skips: Vec<String>,
}

/// The result of a plan.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed,
    /// A required step failed, which would fail in any other plan too.
    Aborted,
}

/// Runs the steps of a plan and adds their results to the summary.
pub(super) fn execute(plan: &Plan, summary: &mut Summary) -> Verdict {
    let first = summary.steps.len();
    let mut run = Run { plan, summary, images: None, skips: Vec::new() };

    for (index, step) in plan.steps.iter().enumerate() {
        if step.name == BOARDS {
            run.finish_images();
        }

        eprintln!("\n==== {} ({} of {} in {})", step.name, index + 1, plan.steps.len(), plan.name);
        let mut times = Times::default();
        let result = times.measure(|| (step.run)(&mut run));
        let status = run.conclude(step.name, result);
        run.summary.steps.push(StepResult { plan: plan.name.clone(), name: step.name, times, status });

        if status == Status::Failed && step.is_required {
            eprintln!("==== the remaining steps depend on {} and are not run", step.name);
            run.finish_images();
            return Verdict::Aborted;
        }
    }

    run.finish_images();
    let has_failure = summary.steps[first..].iter().any(|step| step.status == Status::Failed);
    if has_failure { Verdict::Failed } else { Verdict::Passed }
}

impl Run<'_> {
    /// Prints the result of a step, and adds its skips to the summary.
    fn conclude(&mut self, step: &str, result: Result<()>) -> Status {
        let result = Policy::current().skip_reason(result).map(|reason| self.skips.extend(reason));

        let mut status = Status::Ok;
        for reason in self.skips.drain(..) {
            eprintln!("==== {step}: SKIPPED: {reason}");
            self.summary.add_skip(step, &reason);
            status = Status::Skipped;
        }

        match result {
            Ok(()) if status == Status::Ok => eprintln!("==== {step}: ok"),
            Ok(()) => {}
            Err(error) => {
                eprintln!("==== {step}: FAILED: {error:#}");
                status = Status::Failed;
            }
        }
        status
    }

    pub(super) fn setup(&mut self) -> Result<()> {
        if self.plan.part == Part::Quick {
            setup::install_basic()
        } else {
            setup::install(&self.plan.boards.packages()?)
        }
    }

    pub(super) fn guests(&mut self) -> Result<()> {
        if self.plan.part == Part::Quick { guests::build_without_c() } else { guests::build_available() }
    }

    pub(super) fn start_images(&mut self) -> Result<()> {
        if self.images.is_some() {
            return Ok(());
        }
        // The check comes first, so that the background process does not install packages at the same time.
        let prerequisites = tier::check_prerequisites(&self.plan.boards);
        self.images = Some(Preparation::start(&self.plan.boards)?);
        prerequisites
    }

    /// Waits for the background build, and adds the wait and all of the build's CPU time to the step `images`.
    fn finish_images(&mut self) {
        let Some(images) = self.images.take() else { return };
        let Some(step) = self.summary.steps.iter_mut().rfind(|step| step.name == IMAGES) else { return };

        eprintln!("\n==== waiting for {IMAGES}");
        if let Err(error) = step.times.measure(|| images.wait()) {
            eprintln!("==== {IMAGES}: FAILED: {error:#}");
            step.status = Status::Failed;
        }
    }

    pub(super) fn workspace_tests(&mut self) -> Result<()> {
        let mut suite = Suite::workspace().filtered(&format!("not ({})", slow::filter()));
        if self.plan.part == Part::Quick {
            suite = suite.filtered(&format!("not ({})", slow::long_filter()));
        }
        self.part_of_tests(suite, workspace("test"))
    }

    pub(super) fn guest_tests(&mut self) -> Result<()> {
        self.part_of_tests(Suite::new("guests", guests_manifest(), guests_target_dir()), native_guests("test"))
    }

    /// Runs the plan's part of a workspace's tests and doc tests.
    fn part_of_tests(&mut self, suite: Suite, cargo_test: Command) -> Result<()> {
        match self.plan.part {
            Part::Whole => self.suite(&suite).and(self.doc_tests(cargo_test)),
            Part::Quick => self.suite(&suite.quick()).and(self.doc_tests(cargo_test)),
            Part::Rest => {
                let record = TestsRun::load();
                let quick = record.quick_cases(&suite.name);
                self.suite(&suite.rest(quick))
            }
        }
    }

    pub(super) fn language_tests(&mut self) -> Result<()> {
        languages::build_all()?;
        self.suite(&Suite::target("languages"))
    }

    pub(super) fn board_tests(&mut self) -> Result<()> {
        // Collected first, so that one failing board does not keep the others from being tested.
        let results: Vec<_> = tier::testable(&self.plan.boards)?.iter().map(|suite| self.board_suite(suite)).collect();
        results.into_iter().collect()
    }

    fn board_suite(&mut self, suite: &BoardSuite) -> Result<()> {
        let result = suite.prepare().and_then(|suite| self.suite(&suite));
        if let Some(reason) = Policy::current().skip_reason(result)? {
            // Without this record, the conformance check would report the board's tests as failed.
            TestsRun::record_skip(&suite.name, &suite.source(), &reason)?;
            self.skips.push(reason);
        }
        Ok(())
    }

    pub(super) fn suite(&mut self, suite: &Suite) -> Result<()> {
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
