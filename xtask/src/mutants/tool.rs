//! Runs cargo-mutants, which mutates the code, builds it and runs the tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::sample::Mutant;
use crate::run::{cargo, output, root, run, target_dir, which};

/// Version to install if cargo-mutants is missing.
const VERSION: &str = "27.1.0";
/// Minimum test timeout in seconds. It bounds a mutant that hangs, and is long enough that a busy machine does not
/// cause false timeouts.
const MIN_TIMEOUT: &str = "90";
/// Exit codes of a completed run: all mutants caught, some survived, some timed out.
const COMPLETED: [i32; 3] = [0, 2, 3];

/// Optimizing husk-core costs compile time, which pays off when many tests run.
const OPTIMISED: &str = "profile.dev.package.husk-core.opt-level=1";

/// A selection of tests.
pub(super) struct Tests {
    packages: &'static [&'static str],
    targets: &'static [&'static str],
    /// Arguments of the test binaries.
    filters: &'static [&'static str],
}

/// The most cost-effective tests: one binary to build, and no test that takes seconds.
pub(super) const FAST: Tests = Tests {
    packages: &["husk-core"],
    targets: &["--test=core"],
    filters: &["node::", "status::", "tables::", "--skip=restarts_are_unlimited"],
};

/// All tests of husk-core, except those that count allocations.
pub(super) const ALL: Tests =
    Tests { packages: &["husk-core"], targets: &["--lib", "--test=core"], filters: &["--skip=scale::"] };

/// The upstream test vectors, whose binary takes the longest to build.
pub(super) const VECTORS: Tests =
    Tests { packages: &["husk-core", "husk-tests"], targets: &["--test=e2e"], filters: &["vectors::"] };

/// Names of mutants, by outcome.
#[derive(Default)]
pub(super) struct Outcomes {
    pub(super) missed: BTreeSet<String>,
    pub(super) timeout: BTreeSet<String>,
    pub(super) unviable: BTreeSet<String>,
}

impl Outcomes {
    /// Merges the outcomes of a later run that retried the survivors.
    pub(super) fn replace(&mut self, later: Self) {
        self.missed = later.missed;
        self.timeout.extend(later.timeout);
        self.unviable.extend(later.unviable);
    }
}

/// Returns this task's output directory.
pub(super) fn output_dir() -> PathBuf {
    target_dir().join("mutants")
}

pub(super) struct Tool {
    program: PathBuf,
    /// Globs of the files to mutate.
    files: Vec<String>,
}

impl Tool {
    /// Uses cargo-mutants from the PATH, or else a private copy, which is installed if necessary.
    pub(super) fn find_or_install(files: Vec<String>) -> Result<Self> {
        if let Some(program) = which("cargo-mutants") {
            return Ok(Self { program, files });
        }
        let tools = output_dir().join("tool");
        let program = tools.join("bin").join("cargo-mutants");
        if !program.is_file() {
            eprintln!("mutants: installing cargo-mutants {VERSION} (several minutes, once)");
            run(cargo().args(["install", "cargo-mutants", "--locked", "--version", VERSION, "--root"]).arg(&tools))?;
        }
        Ok(Self { program, files })
    }

    /// Lists all mutants of the files.
    pub(super) fn list(&self) -> Result<Vec<Mutant>> {
        let mutants = Mutant::parse_all(&output(self.command().arg("--list"))?);
        if mutants.is_empty() {
            bail!("no mutants in {}; a GLOB is a file name or a path from the repository root", self.files.join(", "));
        }
        Ok(mutants)
    }

    /// Runs `tests` against the subset `some` of `all`.
    pub(super) fn run(&self, stage: &str, tests: &Tests, all: &[Mutant], some: &[Mutant]) -> Result<Outcomes> {
        let parent = output_dir().join(stage);
        let out = parent.join("mutants.out");
        // Filtering by name does not work for every kind of mutant. `--iterate` skips those caught earlier, so list all
        // others as caught.
        let _ = fs::remove_dir_all(&out);
        fs::create_dir_all(&out)?;
        let others = all.iter().filter(|mutant| !some.contains(mutant)).map(|mutant| format!("{}\n", mutant.name));
        fs::write(out.join("caught.txt"), others.collect::<String>())?;
        let mut command = self.command();
        command
            // cargo-mutants runs tests only of packages selected for mutation. The file globs restrict what is actually
            // mutated.
            .args(tests.packages.iter().flat_map(|package| ["--package", package, "--test-package", package]))
            .args(["--iterate", "--caught"])
            .args(["--minimum-test-timeout", MIN_TIMEOUT, "--output"])
            .arg(&parent)
            .arg(format!("--cargo-arg=--config={OPTIMISED}"))
            .args(tests.targets.iter().map(|target| format!("--cargo-arg={target}")))
            .args(["--", "--"])
            .args(tests.filters)
            // Use a separate target directory and no debug information.
            .env("CARGO_TARGET_DIR", output_dir().join("target"))
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env("CARGO_INCREMENTAL", "1");
        let status = command.status().with_context(|| format!("could not start {}", self.program.display()))?;
        if !status.code().is_some_and(|code| COMPLETED.contains(&code)) {
            bail!("`{} mutants` failed ({status})", self.program.display());
        }
        let names = |file: &str| -> Result<BTreeSet<String>> {
            let file = out.join(file);
            let text = fs::read_to_string(&file).with_context(|| format!("could not read {}", file.display()))?;
            Ok(text.lines().map(str::to_owned).collect())
        };
        Ok(Outcomes { missed: names("missed.txt")?, timeout: names("timeout.txt")?, unviable: names("unviable.txt")? })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(root()).args(["mutants", "--package", "husk-core"]);
        command.args(self.files.iter().flat_map(|file| ["--file", file]));
        command
    }
}
