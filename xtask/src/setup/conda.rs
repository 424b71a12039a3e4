//! Installs the test programs that Debian does not package, from conda-forge.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use husk_prerequisites::find_program;

use crate::run::{cache_dir, run, which};

/// Helm with its package, for the tests of clients and of fleets.
pub(super) const HELM: (&str, &str) = ("helm", "kubernetes-helm=4.2.0");
/// Each program with its package and the version that the tests were written for.
pub(super) const PROGRAMS: &[(&str, &str)] = &[HELM, ("k9s", "k9s=0.50.18"), ("oras", "oras=1.2.3")];

/// Installs a package into the cache, unless its program is available.
pub(super) fn install(program: &str, package: &str) -> Result<()> {
    if find_program(program).is_some() {
        return Ok(());
    }
    // `find_program` searches the layout of an unpacked Debian package.
    let prefix = cache_dir()?.join(program).join("usr");
    create(&prefix, package).with_context(|| format!("{program} is not on the PATH and could not be installed"))?;
    find_program(program).map(drop).with_context(|| format!("{package} was installed but does not contain {program}"))
}

/// Creates an environment with one package, or several that are separated by spaces.
pub(super) fn create(prefix: &Path, package: &str) -> Result<()> {
    let installer = ["micromamba", "mamba", "conda"].into_iter().find_map(which);
    let installer = installer.context("put micromamba, mamba or conda on the PATH")?;
    eprintln!("setup: installing {package} into {}", prefix.display());
    let mut create = Command::new(installer);
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
    run(create.arg(prefix).args(package.split(' ')))
}
