//! Decides from the recorded test results which conformance rows are earned. A row is one requirement in
//! `docs/dev/rows.tsv`. A test claims it with a tag, and the row is earned if such a test passed in the last run and has
//! not changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::UNIX_EPOCH;

use super::Test;
use crate::nextest::Outcome;
use crate::test::INSTALL;
use crate::tests_run::{EVERY_TEST, TestsRun};

/// Results of the last test run for the claimed rows.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The rows without a test that passed, each with the reason.
    pub(super) unearned: BTreeMap<String, String>,
    pub(super) errors: BTreeSet<String>,
}

/// Result of one test in the last run.
enum Verdict<'a> {
    Passed,
    Skipped(&'a str),
    /// The test belongs to `--all`, which has not run it.
    OtherTier,
    /// The test failed, did not run, or has changed since.
    Unproven(&'static str),
}

/// Checks each row's tests against the results. Under CI, a row whose tests were all skipped is an error.
pub(super) fn check(root: &Path, claims: &BTreeMap<String, Vec<Test>>, run: &TestsRun, is_ci: bool) -> Evidence {
    let mut evidence = Evidence::default();
    for (row, tests) in claims {
        let verdicts: Vec<_> = tests.iter().map(|test| (test, verdict(root, test, run))).collect();
        let mut reasons = Vec::new();
        for (test, verdict) in &verdicts {
            match verdict {
                Verdict::Passed => {}
                Verdict::Skipped(reason) => reasons.push(format!("{} was skipped: {reason}", test.name)),
                Verdict::OtherTier => reasons.push(format!("{} runs only with --all", test.name)),
                Verdict::Unproven(problem) => {
                    reasons.push(format!("{} {problem}", test.name));
                    evidence.errors.insert(format!("{}:{}: {} {problem}", test.file, test.line, test.name));
                }
            }
        }
        if verdicts.iter().any(|(_, verdict)| matches!(verdict, Verdict::Passed)) {
            continue;
        }
        if is_ci && verdicts.iter().all(|(_, verdict)| matches!(verdict, Verdict::Skipped(_))) {
            evidence.errors.insert(format!("{row} is not earned: {}", reasons[0]));
        }
        evidence.unearned.insert(row.clone(), reasons.swap_remove(0));
    }
    if run.is_empty() {
        let error = format!("{} has no results: run `cargo xtask test` first", TestsRun::file().display());
        evidence.errors = BTreeSet::from([error]);
    }
    evidence
}

fn verdict<'a>(root: &Path, test: &Test, run: &'a TestsRun) -> Verdict<'a> {
    // A file may belong to several binaries and run on several boards. One pass is enough.
    let results: Vec<_> = (run.cases())
        .filter(|(_, case)| case.name == EVERY_TEST || case.name.ends_with(&test.name))
        .filter(|(_, case)| {
            full_name(&case.source, test).is_some_and(|name| [&*name, EVERY_TEST].contains(&&*case.name))
        })
        .collect();
    let passed = results.iter().filter(|(_, case)| case.outcome == Outcome::Passed).map(|(started, _)| *started).max();
    let skipped = results.iter().find_map(|(_, case)| match &case.outcome {
        Outcome::Skipped(reason) => Some(reason),
        _ => None,
    });
    let is_in_a_shard = results.iter().any(|(_, case)| case.outcome == Outcome::Deselected);

    match (passed, skipped) {
        (Some(started), _) if !changed_since(&root.join(&test.file), started) => Verdict::Passed,
        (Some(_), _) if is_in_a_shard || test.needs_all() => Verdict::OtherTier,
        (Some(_), _) => Verdict::Unproven("was changed after it ran: run `cargo xtask test` again"),
        (None, Some(reason)) => Verdict::Skipped(reason),
        (None, None) if is_in_a_shard => Verdict::OtherTier,
        (None, None) if test.needs_all() && !run.has_suite(INSTALL) => Verdict::OtherTier,
        (None, None) => Verdict::Unproven("did not run and pass in the last `cargo xtask test`"),
    }
}

/// Returns the path of the test within the binary built from `source`, or `None` if its file is not a module below
/// `source`.
fn full_name(source: &str, test: &Test) -> Option<String> {
    if source == test.file {
        return Some(test.name.clone());
    }
    let (directory, _) = source.rsplit_once('/')?;
    let module = test.file.strip_prefix(directory)?.strip_prefix('/')?.strip_suffix(".rs")?;
    let module = module.strip_suffix("/mod").unwrap_or(module).replace('/', "::");
    Some(format!("{module}::{}", test.name))
}

fn changed_since(file: &Path, started: u64) -> bool {
    let changed = file.metadata().and_then(|data| data.modified()).ok();
    let changed = changed.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    changed.is_none_or(|changed| changed.as_secs() > started)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nextest::{Case, QUICK_SUFFIX};
    use crate::run::root;

    const ROW: &str = "POD-01";

    fn test(file: &str, name: &str) -> Test {
        Test { file: file.to_owned(), line: 1, name: name.to_owned() }
    }

    /// Returns claims of [`ROW`] by tests in an existing file.
    fn claims(names: &[&str]) -> BTreeMap<String, Vec<Test>> {
        BTreeMap::from([(ROW.to_owned(), names.iter().map(|name| test("xtask/src/main.rs", name)).collect())])
    }

    fn run(started: u64, results: &[(&str, Outcome)]) -> TestsRun {
        let case = |(name, outcome): &(&str, Outcome)| Case {
            source: "xtask/src/main.rs".into(),
            name: (*name).into(),
            outcome: outcome.clone(),
        };
        TestsRun::default().with("workspace", started, results.iter().map(case).collect())
    }

    fn skipped() -> Outcome {
        Outcome::Skipped("needs root".into())
    }

    #[test]
    fn full_name_follows_from_the_file() {
        let name = |source: &str, file: &str| full_name(source, &test(file, "tests::a"));
        assert_eq!(name("core/src/lib.rs", "core/src/lib.rs").as_deref(), Some("tests::a"));
        assert_eq!(name("core/src/lib.rs", "core/src/pod/sync.rs").as_deref(), Some("pod::sync::tests::a"));
        assert_eq!(name("core/tests/node/main.rs", "core/tests/node/x/mod.rs").as_deref(), Some("x::tests::a"));
        assert_eq!(name("core/tests/node/main.rs", "core/tests/other/x.rs"), None);
    }

    #[test]
    fn claim_without_a_current_pass_is_an_error() {
        for (run, error) in [
            (TestsRun::default(), "run `cargo xtask test` first"),
            (run(u64::MAX, &[("other", Outcome::Passed)]), "did not run and pass"),
            (run(u64::MAX, &[("a", Outcome::Failed)]), "did not run and pass"),
            (run(0, &[("a", Outcome::Passed)]), "changed after it ran"),
        ] {
            let evidence = check(&root(), &claims(&["a"]), &run, false);
            assert!(evidence.unearned.contains_key(ROW), "{evidence:?}");
            assert!(evidence.errors.first().is_some_and(|first| first.contains(error)), "{evidence:?}");
        }
    }

    #[test]
    fn skipped_test_earns_no_row() {
        let run = run(u64::MAX, &[("a", skipped())]);
        let locally = check(&root(), &claims(&["a"]), &run, false);
        assert_eq!((&*locally.unearned[ROW], locally.errors.len()), ("a was skipped: needs root", 0));
        assert_eq!(check(&root(), &claims(&["a"]), &run, true).errors.len(), 1);
    }

    #[test]
    fn skipped_suite_excuses_only_its_own_tests() {
        let run = run(0, &[(EVERY_TEST, skipped())]);
        let own = check(&root(), &claims(&["a"]), &run, false);
        assert_eq!((&*own.unearned[ROW], own.errors.len()), ("a was skipped: needs root", 0));

        let other = BTreeMap::from([(ROW.to_owned(), vec![test("runtime/core/src/lib.rs", "a")])]);
        assert_eq!(check(&root(), &other, &run, false).errors.len(), 1);
    }

    #[test]
    fn deselected_test_earns_its_row_only_in_its_shard() {
        let default_tier = run(u64::MAX, &[("a", Outcome::Deselected)]);
        let evidence = check(&root(), &claims(&["a"]), &default_tier, true);
        assert_eq!((&*evidence.unearned[ROW], evidence.errors.len()), ("a runs only with --all", 0));

        let pass = Case { source: "xtask/src/main.rs".into(), name: "a".into(), outcome: Outcome::Passed };
        let evidence = check(&root(), &claims(&["a"]), &default_tier.with("slow", u64::MAX, vec![pass]), true);
        assert!(evidence.unearned.is_empty() && evidence.errors.is_empty(), "{evidence:?}");
    }

    #[test]
    fn test_that_the_quick_part_leaves_out_must_pass_later() {
        let left = Case { source: "xtask/src/main.rs".into(), name: "a".into(), outcome: Outcome::Deselected };
        for (outcome, errors) in [(Outcome::Passed, 0), (Outcome::Failed, 1)] {
            let run = run(u64::MAX, &[("a", outcome)]).with(QUICK_SUFFIX, u64::MAX, vec![left.clone()]);
            assert_eq!(check(&root(), &claims(&["a"]), &run, true).errors.len(), errors);
        }
    }

    #[test]
    fn one_passing_test_earns_the_row() {
        let run = run(u64::MAX, &[("a", skipped()), ("b", Outcome::Passed)]);
        let evidence = check(&root(), &claims(&["a", "b"]), &run, true);
        assert!(evidence.unearned.is_empty() && evidence.errors.is_empty(), "{evidence:?}");
    }

    #[test]
    fn claim_by_a_slow_test_fails_only_the_tier_that_runs_it() {
        let claims = BTreeMap::from([(ROW.to_owned(), vec![test("tests/system/tests/install/mod.rs", "a")])]);
        let default_tier = check(&root(), &claims, &run(u64::MAX, &[]), true);
        assert_eq!((&*default_tier.unearned[ROW], default_tier.errors.len()), ("a runs only with --all", 0));
        let failed = run(u64::MAX, &[]).with(INSTALL, u64::MAX, Vec::new());
        assert_eq!(check(&root(), &claims, &failed, true).errors.len(), 1);
    }
}
