//! The summary at the end of `cargo xtask test`.

use std::fmt::Write as _;
use std::fs;
use std::time::{Duration, Instant};

use crate::nextest::{Case, Outcome};

/// Length of a clock tick in `/proc`, which Linux fixes at 1/100 s.
const TICK: Duration = Duration::from_millis(10);

/// Elapsed time and CPU time.
#[derive(Clone, Copy, Default)]
pub(super) struct Times {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
}

impl Times {
    /// Calls `work` and adds its times, including the CPU time of the child processes that it waits for.
    pub(super) fn measure<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (started, cpu_before) = (Instant::now(), cpu_time());
        let result = work();
        self.wall += started.elapsed();
        self.cpu += cpu_time().saturating_sub(cpu_before);
        result
    }
}

fn cpu_time() -> Duration {
    parse_cpu_time(&fs::read_to_string("/proc/self/stat").unwrap_or_default())
}

/// Sums `utime`, `stime`, `cutime` and `cstime`, which are fields 14 to 17 in proc_pid_stat(5).
fn parse_cpu_time(stat: &str) -> Duration {
    let from_field_3 = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    TICK * from_field_3.skip(11).take(4).filter_map(|ticks| ticks.parse::<u32>().ok()).sum::<u32>()
}

/// The way in which a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    Ok,
    /// The step, or a part of it, lacks a prerequisite.
    Skipped,
    Failed,
}

/// The result of one step.
pub(super) struct StepResult {
    /// Name of the tier or shard that ran the step.
    pub(super) plan: String,
    pub(super) name: &'static str,
    pub(super) times: Times,
    pub(super) status: Status,
}

/// The results of all steps and tests so far.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) steps: Vec<StepResult>,
    passed: u64,
    failed: u64,
    /// One line for each failed test, each skip and each shard that was not repeated.
    notes: Vec<String>,
    skipped: u64,
}

impl Summary {
    pub(super) fn add_cases(&mut self, suite: &str, cases: &[Case]) {
        for Case { source, name, outcome } in cases {
            match outcome {
                Outcome::Passed => self.passed += 1,
                Outcome::Deselected => {}
                Outcome::Failed => {
                    self.failed += 1;
                    self.notes.push(format!("failed: {name} ({suite}, {source})"));
                }
                Outcome::Skipped(reason) => {
                    self.skipped += 1;
                    self.notes.push(format!("skipped: {name} ({suite}, {source}): {reason}"));
                }
            }
        }
    }

    /// Adds the totals from the output of `cargo test --doc`, which has no machine-readable format on stable Rust.
    pub(super) fn add_doc_tests(&mut self, output: &str) {
        for totals in output.lines().filter_map(|line| line.strip_prefix("test result: ")) {
            let count = |word: &str| -> Option<u64> {
                let before = totals.split(';').find_map(|part| part.strip_suffix(word))?;
                before.split_whitespace().next_back()?.parse().ok()
            };
            self.passed += count("passed").unwrap_or(0);
            self.failed += count("failed").unwrap_or(0);
        }
    }

    /// Adds a step, or a part of one, that lacks a prerequisite.
    pub(super) fn add_skip(&mut self, step: &str, reason: &str) {
        self.skipped += 1;
        // Every shard repeats steps such as `setup`.
        let note = format!("skipped: step {step}: {reason}");
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Adds a plan that passed in an earlier run, with this number of skips.
    pub(super) fn add_earlier_pass(&mut self, plan: &str, skips: u64) {
        self.notes.push(format!("passed earlier: {plan} ({skips} skipped)"));
    }

    pub(super) fn skipped(&self) -> u64 {
        self.skipped
    }

    pub(super) fn is_ok(&self) -> bool {
        self.steps.iter().all(|step| step.status != Status::Failed)
    }

    /// Returns the table of steps, the steps and tests that did not pass, and the totals as the last line.
    pub(super) fn text(&self) -> String {
        let mut text = format!("\n{:<22} {:>9} {:>9}\n", "step", "wall", "CPU");
        for steps in self.steps.chunk_by(|a, b| a.plan == b.plan) {
            text += &row(&steps[0].plan, steps);
            for step in steps {
                text += &row(&format!("  {}", step.name), std::slice::from_ref(step));
            }
        }
        text += &row("total", &self.steps);

        for note in &self.notes {
            let _ = writeln!(text, "{note}");
        }

        let failed = self.steps.iter().filter(|step| step.status == Status::Failed);
        let failed: Vec<String> = failed.map(|step| format!("{} ({})", step.name, step.plan)).collect();
        if !failed.is_empty() {
            let _ = writeln!(text, "failed steps: {}", failed.join(", "));
        }
        text + &format!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// Returns a line of the table with the summed times and the worst status of the steps.
fn row(name: &str, steps: &[StepResult]) -> String {
    let wall: Duration = steps.iter().map(|step| step.times.wall).sum();
    let cpu: Duration = steps.iter().map(|step| step.times.cpu).sum();
    let status = match steps.iter().map(|step| step.status).max() {
        None | Some(Status::Ok) => "ok",
        Some(Status::Skipped) => "ok, with skips",
        Some(Status::Failed) => "FAILED",
    };
    format!("{name:<22} {:>7.1} s {:>7.1} s  {status}\n", wall.as_secs_f32(), cpu.as_secs_f32())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_are_named_and_counted_on_the_last_line() {
        let case = |name: &str, outcome| Case { source: "it.rs".into(), name: name.into(), outcome };
        let mut summary = Summary::default();
        let skipped = Outcome::Skipped("needs root".into());
        summary.add_cases("workspace", &[case("a", Outcome::Passed), case("b", skipped), case("c", Outcome::Failed)]);
        summary.add_doc_tests("test x ... ok\ntest result: FAILED. 12 passed; 3 failed; 0 ignored; 0 measured\n");
        let text = summary.text();
        assert!(text.contains("\nskipped: b (workspace, it.rs): needs root\n"), "{text}");
        assert!(text.ends_with("\n13 passed, 4 failed, 1 skipped"), "{text}");
    }

    #[test]
    fn skipped_step_is_listed_and_passes() {
        let mut summary = Summary::default();
        let step = StepResult { plan: "mcu".into(), name: "boards", times: Times::default(), status: Status::Skipped };
        summary.steps.push(step);
        summary.add_skip("boards", "install QEMU");

        let text = summary.text();
        assert!(summary.is_ok());
        assert!(
            text.ends_with("ok, with skips\nskipped: step boards: install QEMU\n0 passed, 0 failed, 1 skipped"),
            "{text}"
        );
    }

    #[test]
    fn cpu_time_includes_children() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194304 90 80 0 0 1 20 300 4000 20 0 1 0 555";
        assert_eq!(parse_cpu_time(stat), Duration::from_millis(43_210));
    }
}
