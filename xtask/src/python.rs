//! The linter and the type checker for the project's Python files.

use std::process::Command;

use anyhow::Result;

use crate::run::{cache_dir, root, run, target_dir};
use crate::setup;

const TOOLS: [&str; 2] = ["ruff==0.17.8", "mypy==2.5.0"];
/// The directory with Python source code. The other Python files are tests, which need no type annotations.
const SOURCES: &str = "runtime/apiserver/schema";

/// Runs ruff and mypy, and installs them into the cache first if necessary.
pub(crate) fn check() -> Result<()> {
    let environment = cache_dir()?.join(format!("python-{}", TOOLS.join("-").replace("==", "-")));
    let [ruff, mypy] = ["bin/ruff", "bin/mypy"].map(|program| environment.join(program));
    if !ruff.is_file() || !mypy.is_file() {
        setup::python_environment(&environment, &TOOLS)?;
    }
    run(Command::new(ruff).args(["check", "--no-cache", "."]).current_dir(root()))?;
    run(Command::new(mypy)
        .args(["--strict", SOURCES, "--cache-dir"])
        .arg(target_dir().join("mypy"))
        .current_dir(root()))
}
