//! Provides linters from conda-forge. A copy on the `PATH` is not used, because the findings depend on the version.

use std::process::Command;

use anyhow::{Context, Result};

use crate::run::{cache_dir, run, tool, which};

/// Returns a command for the program `name`, and first installs the package of that name into the cache if necessary.
pub(crate) fn command(name: &str, version: &str) -> Result<Command> {
    let prefix = cache_dir()?.join(format!("{name}-{version}"));
    let program = prefix.join("bin").join(name);
    if !program.is_file() {
        let installer = ["micromamba", "mamba", "conda"].into_iter().find_map(which);
        let installer = installer.with_context(|| {
            format!("{name} {version} cannot be installed; put micromamba, mamba or conda on the PATH")
        })?;

        eprintln!("setup: installing {name} {version} into {}", prefix.display());
        let mut create = Command::new(installer);
        create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
        run(create.arg(&prefix).arg(format!("{name}={version}")))?;
    }
    Ok(tool(program))
}
