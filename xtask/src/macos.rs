//! Checks that the workstation commands compile for macOS.

use anyhow::Result;

use crate::missing::Missing;
use crate::run::{cargo, run, run_quietly, tool};

const TARGET: &str = "aarch64-apple-darwin";

/// Runs clippy on the `husk` binary, with its default features.
pub(crate) fn check() -> Result<()> {
    if let Err(error) = run_quietly(tool("rustup").args(["target", "add", TARGET])) {
        return Err(Missing::error(format!(
            "the Rust target {TARGET} is missing, and {error:#}; install it with rustup"
        )));
    }

    let mut clippy = cargo();
    clippy.args(["clippy", "--package", "husk", "--target", TARGET, "--", "-D", "warnings"]);
    // The C code of ring and wasmtime needs Apple's SDK. A check links nothing, so that code is not compiled.
    let suffix = TARGET.replace('-', "_");
    clippy.env(format!("CC_{suffix}"), "true").env(format!("AR_{suffix}"), "true");
    run(&mut clippy)
}
