//! `cargo xtask workflows`: lints the GitHub workflows.

use anyhow::{Context, Result, ensure};

use crate::run::{root, run};
use crate::{Task, linter, reject_extra_args};

pub(crate) const TASK: Task = Task {
    name: "workflows",
    summary: "Check the GitHub workflows with actionlint",
    help: "\
Usage: cargo xtask workflows

Checks every file in .github/workflows. micromamba, mamba or conda installs actionlint into
~/.cache/husk.",
    run: |arguments| reject_extra_args(arguments).and_then(|()| check()),
};

const VERSION: &str = "1.7.12";

/// Runs actionlint on every workflow.
pub(crate) fn check() -> Result<()> {
    // Without a list of files, actionlint needs a Git repository.
    let directory = root().join(".github/workflows");
    let entries = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    let files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    ensure!(!files.is_empty(), "{} is empty; restore it from Git", directory.display());

    run(linter::command("actionlint", VERSION)?.args(files))
}
