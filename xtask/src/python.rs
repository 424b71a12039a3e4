//! The linter and the type checker for the project's Python files.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use husk_prerequisites::{PYMODBUS, pymodbus};

use crate::missing::Missing;
use crate::run::{cache_dir, root, run, target_dir};
use crate::setup;

const TOOLS: [&str; 2] = ["ruff==0.17.9", "mypy==2.5.0"];
/// The Python source code that is checked without dependencies. The other files are tests without type annotations, the
/// demo site's meter, and the guests that need bindings or libraries, whose types the step `languages` checks.
const SOURCES: [&str; 5] = [
    "runtime/api/schema",
    "runtime/cli/src/new/sensor",
    "examples/cluster/meter.py",
    "tests/kubelet",
    "examples/languages/python/summarize.py",
];

/// Runs ruff and mypy.
pub(crate) fn check() -> Result<()> {
    run(Command::new(tool("ruff")?).args(["check", "--no-cache", "."]).current_dir(root()))?;
    run(mypy()?.args(SOURCES).current_dir(root()))?;

    setup::pymodbus().map_err(|cause| Missing::tool(PYMODBUS.name, &cause))?;
    let python = pymodbus::installed().context("pymodbus cannot be imported")?;
    run(mypy()?.arg("--python-executable").arg(python).arg("examples/site/meter.py").current_dir(root()))
}

/// Returns a command for mypy with the project's settings.
pub(crate) fn mypy() -> Result<Command> {
    let mut command = Command::new(tool("mypy")?);
    command.args(["--strict", "--cache-dir"]).arg(target_dir().join("mypy"));
    Ok(command)
}

/// Returns the path of one of the [`TOOLS`], and installs them into the cache first if necessary.
fn tool(name: &str) -> Result<PathBuf> {
    let environment = cache_dir()?.join(format!("python-{}", TOOLS.join("-").replace("==", "-")));
    let program = environment.join("bin").join(name);
    if !program.is_file() {
        setup::python_environment(&environment, &TOOLS).map_err(|cause| Missing::tool(name, &cause))?;
    }
    Ok(program)
}
