//! Runs tests with cargo-nextest and reads the outcome of each from its JUnit report.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, anyhow};
use husk_prerequisites::built::FROZEN_VARIABLE;
use husk_prerequisites::{DEFERRED, QUICK_VARIABLE, skip_reasons};
use roxmltree::{Document, Node};
use serde_json::{Value, json};

use crate::run::{cargo, output, root, target_dir, tool};
use crate::{setup, toolchain};

/// The test target with the tests that xtask must prepare. Each of its top-level modules is a suite.
pub(crate) const SYSTEM_TARGET: &str = "system";
/// The directory with the modules of [`SYSTEM_TARGET`], relative to the repository.
pub(crate) const SYSTEM_SOURCES: &str = "tests/system/tests";

/// End of the name of a suite that leaves tests to a [second one](Suite::rest).
pub(crate) const QUICK_SUFFIX: &str = "-first";

/// A selection of tests from one Cargo workspace.
pub(crate) struct Suite {
    /// Name under which the results are recorded.
    pub(crate) name: String,
    manifest: PathBuf,
    target_dir: PathBuf,
    /// The prefix of the tests' names in [`SYSTEM_TARGET`], or `None` for the ordinary tests.
    prefix: Option<String>,
    /// A nextest filter expression.
    filter: String,
    /// Description of the board under test, passed as `HUSK_BOARD`.
    board: Option<PathBuf>,
    /// The value of `PATH` for the tests, if it differs from that of this process.
    path: Option<OsString>,
    /// The names of the only tests that the suite contains, if an earlier suite has run the others.
    only: Option<Vec<String>>,
}

/// The result of one test.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Case {
    /// Root source file of the test binary, relative to the repository.
    pub(crate) source: String,
    /// Path of the test within its binary.
    pub(crate) name: String,
    pub(crate) outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// The test returned without a failure, but reported that it could not check everything, for this reason.
    Skipped(String),
    /// The test is left to another suite.
    Deselected,
}

/// The results of a suite.
pub(crate) struct Report {
    pub(crate) cases: Vec<Case>,
    /// An error if the build or a test failed.
    pub(crate) status: Result<()>,
}

impl Suite {
    /// Selects the ordinary tests of the workspace with this manifest.
    pub(crate) fn new(name: &str, manifest: PathBuf, target_dir: PathBuf) -> Self {
        let filter = "all()".to_owned();
        Self { name: name.to_owned(), manifest, target_dir, prefix: None, filter, board: None, path: None, only: None }
    }

    /// Selects the ordinary tests of the main workspace.
    pub(crate) fn workspace() -> Self {
        Self::new("workspace", root().join("Cargo.toml"), target_dir())
    }

    /// Selects one top-level module of [`SYSTEM_TARGET`].
    pub(crate) fn target(module: &str) -> Self {
        Self::workspace().named(module).within(module)
    }

    fn within(self, module: &str) -> Self {
        Self { prefix: Some(format!("{module}::")), ..self.filtered(&format!("test(/^{module}::/)")) }
    }

    /// Selects the module with the tests of a board.
    pub(crate) fn board(name: &str, module: &str, description: PathBuf) -> Self {
        Self { name: name.to_owned(), board: Some(description), ..Self::target(module) }
    }

    /// Sets the name under which the results are recorded.
    pub(crate) fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// Restricts the selection with a nextest filter expression.
    pub(crate) fn filtered(self, expression: &str) -> Self {
        Self { filter: format!("{} & ({expression})", self.filter), ..self }
    }

    /// Leaves out the tests that need more than Rust and kubectl.
    pub(crate) fn quick(self) -> Self {
        Self { name: self.name + QUICK_SUFFIX, ..self }
    }

    /// Selects the tests that were left out of these results of the [quick](Self::quick) suite, or all if there are none.
    pub(crate) fn rest(self, quick: &[Case]) -> Self {
        let left = quick.iter().filter(|case| case.outcome == Outcome::Deselected).map(|case| case.name.clone());
        Self { only: Some(Vec::from_iter(left)).filter(|names| !names.is_empty()), ..self }
    }

    /// Sets the `PATH` of the tests.
    pub(crate) fn with_path(self, path: Option<OsString>) -> Self {
        Self { path, ..self }
    }

    /// Builds and runs the tests.
    pub(crate) fn run(&self) -> Result<Report> {
        self.run_with(tool(setup::nextest()?))
    }

    fn run_with(&self, mut nextest: Command) -> Result<Report> {
        let store = self.target_dir.join("nextest");
        let (config, junit) = (store.join(format!("{}.toml", self.name)), store.join(format!("{}.xml", self.name)));
        fs::create_dir_all(&store).with_context(|| format!("could not create {}", store.display()))?;
        if junit.exists() {
            fs::remove_file(&junit).with_context(|| format!("could not remove {}", junit.display()))?;
        }
        fs::write(&config, tool_config(&store, &junit))?;

        nextest.args(["nextest", "run", "--workspace", "--profile", "default", "--no-fail-fast", "--retries", "0"]);
        nextest.arg("--manifest-path").arg(&self.manifest).arg("--target-dir").arg(&self.target_dir);
        nextest.arg("--tool-config-file").arg(format!("xtask:{}", config.display()));
        nextest.args(self.prefix.iter().flat_map(|_| ["--test", SYSTEM_TARGET]));
        nextest.args(self.filtersets().iter().flat_map(|filter| ["--filterset", filter]));
        crate::run::use_clippy(&mut nextest);
        nextest.env(FROZEN_VARIABLE, "1").env_remove(QUICK_VARIABLE);
        nextest.envs(self.name.ends_with(QUICK_SUFFIX).then_some((QUICK_VARIABLE, "1")));
        nextest.envs(self.board.iter().map(|description| ("HUSK_BOARD", description)));
        nextest.envs(self.path.iter().map(|path| ("PATH", path)));
        nextest.envs(toolchain::variable_for_tests()?);

        let exit = nextest.status().context("could not start cargo-nextest")?;
        let status = if exit.success() { Ok(()) } else { Err(anyhow!("the suite {} failed ({exit})", self.name)) };
        // There is no report if the build failed.
        if status.is_err() && !junit.exists() {
            return Ok(Report { cases: Vec::new(), status });
        }
        let text = fs::read_to_string(&junit).with_context(|| format!("could not read {}", junit.display()))?;
        let mut cases =
            parse(&text, &self.sources()?).with_context(|| format!("could not parse {}", junit.display()))?;

        // As deselected cases, the other modules' tests would be excused when they fail in their own suites.
        cases.retain(|case| self.prefix.as_ref().is_none_or(|prefix| case.name.starts_with(prefix)));
        cases.retain(|case| self.only.as_ref().is_none_or(|names| names.contains(&case.name)));
        Ok(Report { cases, status })
    }

    /// Returns filter expressions whose union is the selection. A single one could exceed the size limit of an argument.
    fn filtersets(&self) -> Vec<String> {
        const NAMES_PER_ARGUMENT: usize = 300;

        let Some(names) = &self.only else { return vec![self.filter.clone()] };
        let filterset = |names: &[String]| format!("{} & test(/^({})$/)", self.filter, names.join("|"));
        names.chunks(NAMES_PER_ARGUMENT).map(filterset).collect()
    }

    /// Maps nextest's ID of each test binary to its root source file.
    fn sources(&self) -> Result<BTreeMap<String, String>> {
        let mut query = cargo();
        query.args(["metadata", "--no-deps", "--format-version", "1", "--manifest-path"]).arg(&self.manifest);
        let metadata: Value = serde_json::from_str(&output(&mut query)?).context("cargo metadata wrote no JSON")?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut sources = BTreeMap::new();
        for package in metadata["packages"].as_array().into_iter().flatten() {
            for target in package["targets"].as_array().into_iter().flatten() {
                let (package, name, kind) = (text(&package["name"]), text(&target["name"]), text(&target["kind"][0]));
                let id = match &*kind {
                    "custom-build" => continue,
                    "test" => format!("{package}::{name}"),
                    "bin" | "bench" | "example" => format!("{package}::{kind}/{name}"),
                    _ => package,
                };
                let source = PathBuf::from(text(&target["src_path"]));
                sources.insert(id, source.strip_prefix(root()).unwrap_or(&source).display().to_string());
            }
        }
        Ok(sources)
    }
}

/// Returns the settings that this module relies on. A workspace's own `.config/nextest.toml` takes precedence.
fn tool_config(store: &Path, junit: &Path) -> String {
    // A JSON string is a valid TOML string.
    let (store, junit) = (json!(store), json!(junit));
    format!(
        "store.dir = {store}\n\
         [profile.default]\n\
         slow-timeout = {{ period = \"60s\", terminate-after = 10 }}\n\
         junit = {{ path = {junit}, store-success-output = true, report-skipped = \"all\" }}\n"
    )
}

fn parse(junit: &str, sources: &BTreeMap<String, String>) -> Result<Vec<Case>> {
    let document = Document::parse(junit)?;
    let case = |node: Node<'_, '_>| {
        let (binary, name) = node.attribute("classname").zip(node.attribute("name")).context("a test has no name")?;
        let source = sources.get(binary).with_context(|| format!("cargo metadata lists no target {binary}"))?;
        Ok(Case { source: source.clone(), name: name.to_owned(), outcome: outcome(node) })
    };
    document.descendants().filter(|node| node.has_tag_name("testcase")).map(case).collect()
}

fn outcome(case: Node<'_, '_>) -> Outcome {
    let child = |tag: &str| case.children().find(|child| child.has_tag_name(tag));
    if child("failure").or(child("error")).is_some() {
        return Outcome::Failed;
    }
    if let Some(skipped) = child("skipped") {
        let is_filtered = skipped.attribute("message").is_some_and(|message| message.contains("expression filters"));
        return if is_filtered { Outcome::Deselected } else { Outcome::Skipped("marked #[ignore]".to_owned()) };
    }
    match skip_reasons(child("system-err").and_then(|stderr| stderr.text()).unwrap_or_default()).as_slice() {
        [] => Outcome::Passed,
        reasons if reasons.contains(&DEFERRED) => Outcome::Deselected,
        reasons => Outcome::Skipped(reasons.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use husk_prerequisites::NEXTEST;

    use super::*;

    const TESTS: &str = r#"
        #[test] fn deselected() { panic!(); }
        #[test] #[ignore] fn ignored() {}
        #[test] fn passes() { eprintln!("<not> a skip"); }
        #[test] fn skips() { husk_prerequisites::MOUNTS.missing(); }
        #[test] fn skips_then_fails() { husk_prerequisites::not_applicable("no budget"); panic!(); }
    "#;

    /// Writes a package with [`TESTS`] into `dir` and returns its suite.
    fn sample(dir: &Path) -> Suite {
        let library = json!(root().join("tests/prerequisites"));
        let manifest = format!(
            "[workspace]\n[package]\nname = 'sample'\nedition = '2024'\n\
             [dependencies]\nhusk-prerequisites.path = {library}\n"
        );
        fs::create_dir_all(dir.join("tests")).expect("created");
        fs::write(dir.join("Cargo.toml"), manifest).expect("written");
        fs::write(dir.join("tests/it.rs"), TESTS).expect("written");
        Suite::new("sample", dir.join("Cargo.toml"), dir.join("target"))
    }

    #[test]
    fn outcomes_are_read_from_a_real_run() {
        let Some(nextest) = NEXTEST.check_some(setup::find_nextest()) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let suite = sample(dir.path()).filtered("not test(deselected)");
        let outcomes = |ci: &str| {
            let mut command = tool(&nextest);
            command.env("CI", ci).stderr(std::process::Stdio::null());
            let mut report = suite.run_with(command).expect("a report");
            assert!(report.status.is_err());
            assert!(report.cases.iter().all(|case| case.source.ends_with("tests/it.rs")), "{:?}", report.cases);
            report.cases.sort_by(|a, b| a.name.cmp(&b.name));
            report.cases.into_iter().map(|case| case.outcome).collect::<Vec<_>>()
        };
        let reason = "needs permission to mount; run the tests as root, with CAP_SYS_ADMIN";
        let ignored = || Outcome::Skipped("marked #[ignore]".to_owned());
        let skipped = Outcome::Skipped(reason.to_owned());
        assert_eq!(outcomes(""), [Outcome::Deselected, ignored(), Outcome::Passed, skipped, Outcome::Failed]);
        assert_eq!(
            outcomes("true"),
            [Outcome::Deselected, ignored(), Outcome::Passed, Outcome::Failed, Outcome::Failed]
        );
        // The report of the previous run must not stand in for a build that fails.
        fs::write(dir.path().join("tests/it.rs"), "not Rust").expect("written");
        assert_eq!(outcomes(""), []);
    }

    #[test]
    fn two_parts_run_each_test_once() {
        let Some(nextest) = NEXTEST.check_some(setup::find_nextest()) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let suite = || {
            let suite = sample(dir.path()).filtered("not test(slow)");
            let tests = r#"
                fn once(name: &str) { std::fs::create_dir(name).unwrap(); }
                #[test] fn basic() { if husk_prerequisites::KUBECTL.check(true) { once("basic") } }
                #[test] fn long() { once("long") }
                #[test] fn root() { if husk_prerequisites::ROOT.check(true) { once("root") } }
                #[test] fn slow() { panic!() }
            "#;
            fs::write(dir.path().join("tests/it.rs"), tests).expect("written");
            suite
        };
        let run = |suite: Suite, expected: &str| {
            let report = suite.run_with(tool(&nextest)).expect("a report");
            let outcomes: BTreeMap<_, _> = report.cases.iter().map(|case| (&case.name, &case.outcome)).collect();
            assert_eq!(format!("{outcomes:?}").replace('"', ""), expected);
            report.status.expect("no test fails");
            report.cases
        };

        let quick = suite().filtered("not test(long)").quick();
        let cases = run(quick, "{basic: Passed, long: Deselected, root: Deselected, slow: Deselected}");
        run(suite().rest(&cases), "{long: Passed, root: Passed, slow: Deselected}");
        assert!(["basic", "long", "root"].iter().all(|name| dir.path().join(name).is_dir()));
    }

    #[test]
    fn suite_of_a_module_ignores_other_modules() {
        let Some(nextest) = NEXTEST.check_some(setup::find_nextest()) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let suite = sample(dir.path()).within("own").filtered("test(first) | test(third)");
        let tests = "mod own { #[test] fn first() {} #[test] fn second() { panic!(); } }
                     mod other { #[test] fn third() { panic!(); } }";
        fs::write(dir.path().join(format!("tests/{SYSTEM_TARGET}.rs")), tests).expect("written");

        let report = suite.run_with(tool(&nextest)).expect("a report");
        report.status.expect("only the selected test runs");

        let outcomes: BTreeMap<_, _> = report.cases.iter().map(|case| (&*case.name, &case.outcome)).collect();
        assert_eq!(outcomes, [("own::first", &Outcome::Passed), ("own::second", &Outcome::Deselected)].into());
    }
}
