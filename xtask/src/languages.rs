//! `cargo xtask languages`: checks and builds the guests in `examples/languages`.
//!
//! Each guest is built with the command in the comment at the top of its `pod.yaml`, so that the documented command is
//! the tested one.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::run::{output, root, run, target_dir};
use crate::setup::languages as toolchains;
use crate::{Task, python, setup};

pub(crate) const TASK: Task = Task {
    name: "languages",
    summary: "Lint and build the guests of examples/languages, into target/languages",
    help: "\
Usage: cargo xtask languages [NAME...]

Copies each directory of examples/languages to target/languages, runs the language's linters
and builds the guest with the command at the top of its pod.yaml. A guest is rebuilt only if
its sources or its toolchain have changed. Also checks the types of the Python template of
`husk new`. With names, builds only those directories.

The toolchains are installed into ~/.cache/husk: Go and Node.js from conda-forge, with
micromamba, mamba or conda; componentize-py, Zig and the Python libraries with pip; jco and
oxlint with npm. A guest whose toolchain cannot be installed is left out; under CI=true that
is an error.",
    run: |arguments| {
        let named = arguments.finish().iter().map(find).collect::<Result<Vec<_>>>()?;
        if named.is_empty() { build_all() } else { build_each(named) }
    },
};

/// Start of a command in the comment at the top of a manifest.
const COMMAND_PREFIX: &str = "#   ";
/// File in an example's build directory that records the toolchain of a successful build.
const STAMP: &str = "built-with";
/// The Python template of `husk new`. The tests build it from a generated project.
const PYTHON_TEMPLATE: &str = "runtime/cli/src/new/mqtt/python";
/// Symlink in an example's build directory to the programs of its toolchain, for tests that need a peer from it.
const PROGRAMS: &str = "toolchain";

struct Language {
    /// Name of the example's directory.
    name: &'static str,
    /// Installs the toolchain for the example in a directory, and returns the directories of its programs.
    install: fn(&Path) -> Result<Vec<PathBuf>>,
    lint: fn(&Build) -> Result<()>,
}

const LANGUAGES: &[Language] = &[
    Language { name: "go", install: |_| toolchains::go(), lint: lint_go },
    Language { name: "python", install: toolchains::python_packages, lint: lint_python },
    Language { name: "opcua", install: toolchains::python_packages, lint: lint_python },
    Language { name: "inference", install: toolchains::python_packages, lint: lint_inference },
    Language { name: "javascript", install: toolchains::npm_packages, lint: lint_javascript },
    Language { name: "zig", install: toolchains::zig, lint: |build| run(&mut build.shell("zig fmt --check main.zig")) },
];

/// The build directory of an example.
struct Build {
    dir: PathBuf,
    /// Value of `PATH`, which starts with the toolchain.
    path: OsString,
}

impl Build {
    fn new(dir: PathBuf, programs: &[PathBuf]) -> Result<Self> {
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(programs.iter().cloned().chain(std::env::split_paths(&inherited)))?;
        Ok(Self { dir, path })
    }

    fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(&self.dir).env("PATH", &self.path);
        // Go must use the pinned toolchain, whatever the user has configured.
        command.env_remove("GOROOT").env("GOTOOLCHAIN", "local").env("GOFLAGS", "-buildvcs=false");
        // Cargo's intermediate files outlast the directory, so that a change does not recompile the dependencies.
        command.env("CARGO_BUILD_BUILD_DIR", target_dir().join("languages/cargo"));
        command
    }
}

/// Lints and builds all examples whose toolchains can be installed.
pub(crate) fn build_all() -> Result<()> {
    build_each(LANGUAGES.iter().collect())
}

fn build_each(languages: Vec<&Language>) -> Result<()> {
    lint_python_template().context("the Python template")?;
    languages.iter().try_for_each(|language| build(language).with_context(|| format!("the {} guest", language.name)))
}

fn find(name: &OsString) -> Result<&'static Language> {
    LANGUAGES.iter().find(|language| name == language.name).with_context(|| {
        let names: Vec<_> = LANGUAGES.iter().map(|language| language.name).collect();
        format!("there is no example {name:?}; choose from {}", names.join(", "))
    })
}

fn build(language: &Language) -> Result<()> {
    let (sources, dir) = (sources(language), target_dir().join("languages").join(language.name));
    let mut programs = Vec::new();
    setup::optional(language.name, (language.install)(&sources).map(|installed| programs = installed))?;
    let stamp = std::env::join_paths(&programs)?;
    let files = source_files(&sources)?;
    let is_copied = |name: &OsString| fs::read(sources.join(name)).ok() == fs::read(dir.join(name)).ok();
    if fs::read(dir.join(STAMP)).is_ok_and(|old| old == stamp.as_encoded_bytes()) && files.iter().all(is_copied) {
        return Ok(());
    }
    // The tests must not find the result of an earlier build.
    recreate(&dir, &sources)?;
    if programs.is_empty() {
        return Ok(());
    }
    toolchains::link_node_modules(&programs, &dir)?;
    let build = Build::new(dir, &programs)?;
    (language.lint)(&build)?;
    let command = build_command(&sources)?;
    eprintln!("languages: {command}");
    run(&mut build.shell(&command))?;
    // Created last, so that the build tools do not search it.
    symlink(&programs[0], build.dir.join(PROGRAMS)).context("could not link the toolchain")?;
    Ok(fs::write(build.dir.join(STAMP), stamp.as_encoded_bytes())?)
}

/// Replaces a directory with one that has a copy of an example's files.
fn recreate(dir: &Path, sources: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("could not remove {}", dir.display()))?;
    }

    fs::create_dir_all(dir).with_context(|| format!("could not create {}", dir.display()))?;
    for name in source_files(sources)? {
        fs::copy(sources.join(&name), dir.join(&name)).with_context(|| format!("could not copy {}", name.display()))?;
    }
    Ok(())
}

fn sources(language: &Language) -> PathBuf {
    root().join("examples/languages").join(language.name)
}

/// Returns the names of an example's files, without the results of a build in its directory.
fn source_files(sources: &Path) -> Result<Vec<OsString>> {
    let entries = sources.read_dir().with_context(|| format!("could not list {}", sources.display()))?;
    let is_source = |path: &Path| path.is_file() && path.extension().is_none_or(|extension| extension != "wasm");
    Ok(entries.flatten().filter(|entry| is_source(&entry.path())).map(|entry| entry.file_name()).collect())
}

/// Returns the first command in the comment at the top of an example's manifest.
fn build_command(sources: &Path) -> Result<String> {
    let manifest = sources.join("pod.yaml");
    let text = fs::read_to_string(&manifest).with_context(|| format!("could not read {}", manifest.display()))?;
    let command = text.lines().find_map(|line| line.strip_prefix(COMMAND_PREFIX));
    Ok(command.with_context(|| format!("no line of {} starts with {COMMAND_PREFIX:?}", manifest.display()))?.to_owned())
}

fn lint_go(build: &Build) -> Result<()> {
    let files = output(&mut build.shell("gofmt -l ."))?;
    ensure!(files.is_empty(), "{files} is not formatted; run gofmt");
    run(&mut build.shell("GOOS=wasip1 GOARCH=wasm go vet"))
}

/// Checks the types of the entry point, which the step `python` cannot do without the generated bindings.
fn lint_python(build: &Build) -> Result<()> {
    let bindings = "bindings";
    run(&mut build.shell(&format!("componentize-py --quiet -d world.wit bindings {bindings}")))?;
    run(mypy(build)?.env("MYPYPATH", bindings))
}

fn lint_python_template() -> Result<()> {
    let sources = root().join(PYTHON_TEMPLATE);
    let mut programs = Vec::new();
    setup::optional("the Python template", toolchains::python_packages(&sources).map(|found| programs = found))?;
    if programs.is_empty() {
        return Ok(());
    }

    let dir = target_dir().join("languages/python-template");
    recreate(&dir, &sources)?;
    lint_python(&Build::new(dir, &programs)?)
}

fn lint_inference(build: &Build) -> Result<()> {
    run(&mut mypy(build)?)?;
    run(build.shell("rustfmt --check --edition 2024 --config-path \"$0\" main.rs").arg(root()))?;
    run(&mut build.shell("python model.py && cargo clippy --locked --release --target wasm32-wasip2 -- -D warnings"))
}

/// Returns a command that checks the Python files of a build directory against the libraries of its toolchain.
fn mypy(build: &Build) -> Result<Command> {
    let interpreter = output(&mut build.shell("command -v python"))?;
    let mut files = source_files(&build.dir)?;
    files.retain(|name| name.as_encoded_bytes().ends_with(b".py"));

    let mut command = python::mypy()?;
    command.args(["--follow-imports=silent", "--python-executable", &interpreter]).args(files).current_dir(&build.dir);
    Ok(command)
}

fn lint_javascript(build: &Build) -> Result<()> {
    run(&mut build.shell("npx oxlint --deny-warnings --deny suspicious --no-ignore app.js"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docs_give_the_tested_build_commands() {
        let docs = fs::read_to_string(root().join("docs/guide/guests.md")).expect("the page exists");
        for language in LANGUAGES {
            let command = build_command(&sources(language)).expect("a command");
            assert!(docs.lines().any(|line| line == command), "{command}");
        }
    }

    #[test]
    fn every_example_is_built() {
        for entry in root().join("examples/languages").read_dir().expect("the examples").flatten() {
            let is_listed = LANGUAGES.iter().any(|language| entry.file_name() == language.name);
            assert_eq!(entry.path().is_dir(), is_listed, "{entry:?}");
        }
    }
}
