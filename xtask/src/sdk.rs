//! `cargo xtask sdk`: checks that the guest SDK can be packaged and used on its own.

use anyhow::Result;

use crate::run::{root, run_quietly};
use crate::toolchain::{Toolchain, WASIP2};
use crate::{Task, guests, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "sdk",
    summary: "Package the guest SDK and compile the package",
    help: "\
Usage: cargo xtask sdk

Runs `cargo package` for husk-guest and writes the .crate file to target/guests/build/package.",
    run: |arguments| reject_extra_args(arguments).and_then(|()| check()),
};

/// Packages `husk-guest` and compiles the package for the one target that needs its WIT files.
pub(crate) fn check() -> Result<()> {
    setup::targets(&[WASIP2])?;

    let mut package = Toolchain::require(WASIP2)?.cargo(WASIP2);
    package.args(["package", "--locked", "--allow-dirty", "--target", WASIP2]);
    package.arg("--manifest-path").arg(root().join("guest-sdk/Cargo.toml"));
    run_quietly(package.arg("--target-dir").arg(guests::dir().join("build")))
}
