//! `cargo xtask conformance`: reports which rows of the lifecycle contract are covered by a test that ran. The contract
//! is `docs/dev/rows.tsv`, which lists one Kubernetes pod lifecycle guarantee per row.
//!
//! A test that exercises a row through the public interface has `// spec: ID` on a line above its `#[test]`. The known
//! edge cases are rows too (`EDGE-01` to `EDGE-36`), and their tests are named after them: `edge_01_…`.

mod evidence;
mod page;
mod rows;
mod tags;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::Task;
use crate::nextest::SYSTEM_SOURCES;
use crate::run::root;
use crate::test::{INSTALL, Progress};
use crate::tests_run::TestsRun;
use rows::{Area, EXCLUSIONS};

pub(crate) const TASK: Task = Task {
    name: "conformance",
    summary: "List the rows of the lifecycle contract, and the tests that cover them",
    help: "\
Usage: cargo xtask conformance [--check] [ROW...]

Finds `// spec: ID` above tests and tests named edge_NN_..., prints what is covered,
excluded and missing, and writes docs/dev/conformance.md. With rows (INIT-03, EDGE-07, INIT)
it lists their tests instead, and writes nothing.

  --check   write nothing; fail if docs/dev/conformance.md is not up to date

The command fails if a tag names an unknown row or is not above a test, if a test that claims a
row is ignored, or did not run and pass in the last `cargo xtask test`, and if a row of
tier core has neither a test nor an exclusion.

A test that was skipped, or that only `cargo xtask test --all` runs, earns no row. A row
without any other test is printed as not earned; after a skip that is an error under CI=true.",
    run: |mut arguments| {
        let check = arguments.contains("--check");
        let rows: Vec<String> = arguments.finish().iter().map(|row| row.to_string_lossy().into_owned()).collect();
        if let Some(option) = rows.iter().find(|row| row.starts_with('-')) {
            bail!("unexpected argument {option:?}; see --help");
        }
        if rows.is_empty() { conformance(check) } else { list(&rows) }
    },
};

const PAGE: &str = "docs/dev/conformance.md";
/// Maximum number of errors to print.
const MAX_ERRORS_SHOWN: usize = 20;
/// Directories that are scanned for tests that claim rows.
const SOURCES: [&str; 5] = ["runtime", "tests", "guest-sdk", "examples", "images"];

/// The contract's rows with their tests and exclusions.
struct Table {
    areas: Vec<Area>,
    /// The tests of each row, in file order.
    tests: BTreeMap<String, Vec<Test>>,
    /// The reason for each excluded row.
    exclusions: BTreeMap<String, String>,
}

struct Test {
    file: String,
    line: usize,
    name: String,
}

impl Test {
    /// Returns whether only `cargo xtask test --all` runs the test.
    fn needs_all(&self) -> bool {
        self.file.starts_with(&format!("{SYSTEM_SOURCES}/{INSTALL}/"))
    }
}

enum State<'a> {
    Covered(&'a [Test]),
    Excluded(&'a str),
    Missing,
}

impl Table {
    fn state(&self, row: &str) -> State<'_> {
        match (self.tests.get(row), self.exclusions.get(row)) {
            (Some(tests), _) => State::Covered(tests),
            (None, Some(reason)) => State::Excluded(reason),
            (None, None) => State::Missing,
        }
    }

    fn rows(&self) -> BTreeSet<&str> {
        self.areas.iter().flat_map(|area| &area.rows).map(|row| &*row.id).collect()
    }
}

pub(crate) fn conformance(check: bool) -> Result<()> {
    let root = root();
    let (mut table, mut errors) = read(&root)?;
    errors.extend(contradictions(&table));
    // The page is the same on every machine and in both tiers. The terminal shows what the last run earned.
    let (file, page) = (root.join(PAGE), page::page(&table));
    // Switching branches changes modification times, but results for the same content remain valid.
    let run = if Progress::is_current() { TestsRun::load().assume_current() } else { TestsRun::load() };
    let evidence = evidence::check(&root, &table.tests, &run, husk_prerequisites::is_ci());
    errors.extend(evidence.errors);
    table.tests.retain(|row, _| !evidence.unearned.contains_key(row));
    print!("{}", page::brief(&table));
    for (row, reason) in evidence.unearned.iter().take(MAX_ERRORS_SHOWN) {
        println!("not earned: {row}: {reason}");
    }
    if evidence.unearned.len() > MAX_ERRORS_SHOWN {
        println!("not earned: {} more rows", evidence.unearned.len() - MAX_ERRORS_SHOWN);
    }
    let up_to_date = fs::read_to_string(&file).is_ok_and(|old| old == page);
    match (up_to_date, check) {
        (true, _) => {}
        (false, true) => {
            errors.push(format!("{PAGE} is not up to date: run `cargo xtask conformance` and commit what it writes"));
        }
        (false, false) => {
            fs::write(&file, page).with_context(|| format!("could not write {}", file.display()))?;
            println!("{PAGE} written");
        }
    }
    if !errors.is_empty() {
        let more = if errors.len() > MAX_ERRORS_SHOWN {
            format!("\n  and {} more", errors.len() - MAX_ERRORS_SHOWN)
        } else {
            String::new()
        };
        let shown = errors.iter().take(MAX_ERRORS_SHOWN).map(|error| format!("\n  {error}")).collect::<String>();
        bail!("{} found by conformance:{shown}{more}", errors.len());
    }
    Ok(())
}

/// Prints the tests of the given rows or areas.
fn list(wanted: &[String]) -> Result<()> {
    let (table, _) = read(&root())?;
    for name in wanted {
        let mut found = false;
        for row in table.areas.iter().flat_map(|area| &area.rows) {
            if row.id != *name && row.id.rsplit_once('-').is_none_or(|(area, _)| area != name) {
                continue;
            }
            found = true;
            let state = match table.state(&row.id) {
                State::Covered(tests) => format!("{} tests", tests.len()),
                State::Excluded(reason) => format!("excluded: {reason}"),
                State::Missing => "missing".to_owned(),
            };
            println!("{} ({}, {state}): {}", row.id, row.tier, row.behaviour);
            for test in table.tests.get(&row.id).into_iter().flatten() {
                println!("  {}:{} {}", test.file, test.line, test.name);
            }
        }
        if !found {
            bail!("unknown row or area {name:?}; {} lists them", rows::ROWS);
        }
    }
    Ok(())
}

/// Reads the table. Also returns the errors in the tags themselves.
fn read(root: &Path) -> Result<(Table, Vec<String>)> {
    let (areas, exclusions) = (rows::read_rows(root)?, rows::read_exclusions(root)?);
    let mut table = Table { areas, tests: BTreeMap::new(), exclusions };
    let mut errors = Vec::new();
    for path in SOURCES.iter().flat_map(|part| rust_files(&root.join(part))) {
        let text = fs::read_to_string(&path).with_context(|| format!("could not read {}", path.display()))?;
        let file = path.strip_prefix(root).unwrap_or(&path).display().to_string();
        let (claims, invalid_claims) = tags::scan(&text);
        errors.extend(invalid_claims.iter().map(|stray| format!("{file}:{}: {}", stray.line, stray.reason)));
        for claim in claims {
            for row in claim.rows {
                let test = Test { file: file.clone(), line: claim.line, name: claim.test.clone() };
                table.tests.entry(row).or_default().push(test);
            }
        }
    }
    Ok((table, errors))
}

/// Returns an error for each tag or exclusion of an unknown row, each row that is both excluded and tested, and each
/// core row that is neither.
fn contradictions(table: &Table) -> Vec<String> {
    let rows = table.rows();
    let unknown = table.tests.iter().filter(|(row, _)| !rows.contains(&***row)).flat_map(|(row, tests)| {
        tests.iter().map(move |test| format!("{}:{}: {row} is not a row of {}", test.file, test.line, rows::ROWS))
    });
    let excluded = table.exclusions.keys().filter_map(|row| match (rows.contains(&**row), table.tests.get(row)) {
        (false, _) => Some(format!("{EXCLUSIONS}: {row} is not a row of {}", rows::ROWS)),
        (true, Some(_)) => Some(format!("{EXCLUSIONS}: {row} has a test: remove the exclusion")),
        (true, None) => None,
    });
    let core_rows = table.areas.iter().flat_map(|area| &area.rows).filter(|row| row.tier == "core");
    let missing = core_rows.filter(|row| matches!(table.state(&row.id), State::Missing));
    let missing = missing.map(|row| format!("{} of tier core has no test, and no reason in {EXCLUSIONS}", row.id));
    unknown.chain(excluded).chain(missing).collect()
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut entries: Vec<PathBuf> = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            // Skip the `target` directory of a nested workspace.
            if path.file_name().is_none_or(|name| name != "target") {
                files.extend(rust_files(&path));
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test(file: &str, name: &str) -> Test {
        Test { file: file.to_owned(), line: 1, name: name.to_owned() }
    }

    #[test]
    fn contract_is_complete_without_duplicates() {
        let areas = rows::read_rows(&root()).expect("the project's own rows");
        let ids: Vec<_> = areas.iter().flat_map(|area| &area.rows).map(|row| &row.id).collect();
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "duplicate row");
        assert_eq!(ids.iter().filter(|id| id.starts_with("EDGE-")).count(), 36);
        assert_eq!(ids.len(), 145 + 36);
    }

    #[test]
    fn contradictions_are_errors() {
        let row = |id: &str, tier: &str| rows::Row { id: id.into(), tier: tier.into(), behaviour: String::new() };
        let rows = vec![row("POD-01", "agent"), row("POD-02", "core"), row("POD-03", "core"), row("POD-04", "core")];
        let table = Table {
            areas: vec![Area { name: "POD".into(), title: String::new(), rows }],
            tests: ["POD-03", "POD-09"].map(|row| (row.to_owned(), vec![test("f.rs", "a")])).into(),
            exclusions: ["POD-03", "POD-04", "POD-08"].map(|row| (row.to_owned(), "so".to_owned())).into(),
        };
        let errors = contradictions(&table);
        let mentions = |row: &str, text: &str| errors.iter().any(|error| error.contains(row) && error.contains(text));
        assert!(
            mentions("POD-09", "is not a row of docs/dev/rows.tsv")
                && mentions("POD-08", "is not a row of docs/dev/rows.tsv")
        );
        assert!(mentions("POD-03", "has a test: remove the exclusion") && mentions("POD-02", "has no test"));
        assert_eq!(errors.len(), 4, "{errors:?}");
    }
}
