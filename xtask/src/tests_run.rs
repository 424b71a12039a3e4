//! The record of test results that `cargo xtask test` writes and `cargo xtask conformance` reads.
//!
//! Each line is `SUITE<TAB>SOURCE<TAB>NAME` for a test that passed, with `<TAB>REASON` appended for one that was
//! skipped or deselected. The line whose source is `begun` gives the start time of the suite in seconds since 1970. A suite is
//! replaced as a whole.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

use crate::nextest::{Case, Outcome, QUICK_SUFFIX, Report, Suite};
use crate::run::target_dir;

/// Value of the source field in the line that holds a suite's start time.
const START_TIME_MARKER: &str = "begun";

/// Value of the reason field for a test that the suite's filter leaves out.
const DESELECTED: &str = "deselected";

/// Name of the case that stands for all tests of a suite that could not run.
pub(crate) const EVERY_TEST: &str = "*";

/// The tests that passed or were skipped in the last run of each suite.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct TestsRun {
    suites: BTreeMap<String, SuiteRun>,
}

#[derive(Debug, Default, PartialEq)]
struct SuiteRun {
    started: u64,
    cases: Vec<Case>,
}

impl TestsRun {
    pub(crate) fn file() -> PathBuf {
        target_dir().join("tests-run.txt")
    }

    /// Reads the record, which is empty if no tests have run.
    pub(crate) fn load() -> Self {
        fs::read_to_string(Self::file()).map(|text| Self::parse(&text)).unwrap_or_default()
    }

    /// Discards the results of all suites.
    pub(crate) fn clear() -> Result<()> {
        Self::default().store()
    }

    /// Runs a suite and records its results.
    pub(crate) fn record(suite: &Suite) -> Result<Report> {
        // The previous results are discarded first, because a run that is interrupted proves nothing.
        let mut all = Self::load();
        all.suites.remove(&suite.name);
        all.store()?;
        let started = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let report = suite.run()?;
        Self::load().with(&suite.name, started, report.cases.clone()).store()?;
        Ok(report)
    }

    /// Records that a suite was skipped. `source` is the root source file of its tests.
    pub(crate) fn record_skip(suite: &str, source: &str, reason: &str) -> Result<()> {
        let outcome = Outcome::Skipped(reason.replace('\n', " "));
        Self::load().with(suite, 0, vec![Case { source: source.into(), name: EVERY_TEST.into(), outcome }]).store()
    }

    /// Returns the record with every result treated as newer than the sources.
    pub(crate) fn assume_current(mut self) -> Self {
        for suite in self.suites.values_mut() {
            suite.started = u64::MAX;
        }
        self
    }

    /// Returns the record with the results of one suite replaced.
    pub(crate) fn with(mut self, suite: &str, started: u64, cases: Vec<Case>) -> Self {
        self.suites.insert(suite.to_owned(), SuiteRun { started, cases });
        self
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.suites.is_empty()
    }

    pub(crate) fn has_suite(&self, name: &str) -> bool {
        self.suites.contains_key(name)
    }

    /// Returns the results of the [quick](Suite::quick) part of a suite.
    pub(crate) fn quick_cases(&self, suite: &str) -> &[Case] {
        self.suites.get(&format!("{suite}{QUICK_SUFFIX}")).map_or(&[], |run| &run.cases)
    }

    /// Returns every result with the start time of its suite. A test that a quick suite left out has no result yet.
    pub(crate) fn cases(&self) -> impl Iterator<Item = (u64, &Case)> {
        self.suites.iter().flat_map(|(name, suite)| {
            let is_result = |case: &&Case| case.outcome != Outcome::Deselected || !name.ends_with(QUICK_SUFFIX);
            suite.cases.iter().filter(is_result).map(|case| (suite.started, case))
        })
    }

    fn parse(text: &str) -> Self {
        let mut all = Self::default();
        for line in text.lines() {
            let mut fields = line.splitn(4, '\t').map(str::to_owned);
            let (Some(suite), Some(source), Some(name)) = (fields.next(), fields.next(), fields.next()) else {
                continue;
            };
            let suite = all.suites.entry(suite).or_default();
            if source == START_TIME_MARKER {
                suite.started = name.parse().unwrap_or_default();
            } else {
                let outcome = match fields.next() {
                    None => Outcome::Passed,
                    Some(reason) if reason == DESELECTED => Outcome::Deselected,
                    Some(reason) => Outcome::Skipped(reason),
                };
                suite.cases.push(Case { source, name, outcome });
            }
        }
        all
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (suite, run) in &self.suites {
            text.push_str(&format!("{suite}\t{START_TIME_MARKER}\t{}\n", run.started));
            for Case { source, name, outcome } in &run.cases {
                match outcome {
                    Outcome::Passed => text.push_str(&format!("{suite}\t{source}\t{name}\n")),
                    Outcome::Skipped(reason) => text.push_str(&format!("{suite}\t{source}\t{name}\t{reason}\n")),
                    Outcome::Deselected => text.push_str(&format!("{suite}\t{source}\t{name}\t{DESELECTED}\n")),
                    Outcome::Failed => {}
                }
            }
        }
        text
    }

    fn store(&self) -> Result<()> {
        let file = Self::file();
        fs::create_dir_all(target_dir())?;
        fs::write(&file, self.text()).with_context(|| format!("could not write {}", file.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_passes_and_skips_but_not_failures() {
        let case = |name: &str, outcome| Case { source: "core/src/lib.rs".into(), name: name.into(), outcome };
        let kept = vec![
            case("a::b", Outcome::Passed),
            case("c", Outcome::Skipped("needs root".into())),
            case("e", Outcome::Deselected),
        ];
        let all = [kept.clone(), vec![case("d", Outcome::Failed)]].concat();
        let text = TestsRun::default().with("workspace", 7, all).text();
        assert_eq!(TestsRun::parse(&text), TestsRun::default().with("workspace", 7, kept));
    }
}
