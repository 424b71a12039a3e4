//! `cargo xtask setup`, which installs the prerequisites of the tests and of their boards.

use anyhow::Result;

use crate::boards::tier::Selection;
use crate::setup::install;
use crate::{Task, missing, reject_extra_args};

pub(crate) const TASK: Task = Task {
    name: "setup",
    summary: "Install the prerequisites of demo and test: Wasm targets, compilers, test tools",
    help: "\
Usage: cargo xtask setup

Safe to run repeatedly; it changes nothing if nothing is missing.

Rust targets: wasm32-wasip2, wasm32-wasip1 (guests) and wasm32v1-none (guests for
microcontrollers). Rustup is tried first. If that fails, the standard library is built from
rust-src: once per target and compiler, one to two minutes each, kept in ~/.cache/husk.
For WASI, this unpacks a wasi-libc from Debian without installing it.

Guests in C: a wasi-sdk if WASI_SDK_PATH names one, else any clang that can link a
program for WASI.

Tests: cargo-nextest, kubectl 1.30 or newer, chrony and docker-registry are used from the PATH
or else placed in ~/.cache/husk. pip installs the Kubernetes client for Python and pymodbus
into virtual environments there. etcd and the Kubernetes servers come from the PATH, or from
micromamba, mamba or conda.

System packages, including the emulators of the default tier, are
installed with apt or dnf if you are root. Otherwise one command for all of them is printed.
Tests that need a program which cannot be obtained are skipped; under CI=true that is an error.",
    run: |arguments| {
        reject_extra_args(arguments)?;
        install_all()
    },
};

/// Installs the prerequisites of the default tier. Those that only some tests need cause a warning if they are missing.
pub(crate) fn install_all() -> Result<()> {
    missing::warn(install(&Selection::Default.packages()?))
}
