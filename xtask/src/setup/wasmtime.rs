//! The wasmtime CLI, with which benchmarks and tests compare Husk.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::run::{cargo, run, target_dir, which};

/// The version that `docs/reference/performance.md` compares with. It is exact, because a newer patch of the CLI cannot
/// be installed until each of its optional dependencies is available in that patch too.
const WASMTIME_VERSION: &str = "48.0.8";
/// The features of the wasmtime CLI that are needed. The others would only lengthen its build.
const WASMTIME_FEATURES: &str =
    "run,serve,cache,cranelift,component-model-async,parallel-compilation,pooling-allocator";

/// Returns the wasmtime CLI from the `PATH`, or else installs it from crates.io.
pub fn wasmtime() -> Result<PathBuf> {
    if installed_wasmtime().is_none() {
        let mut install = cargo();
        install.args(["install", "wasmtime-cli", "--version", WASMTIME_VERSION, "--locked", "--root"]).arg(tools_dir());
        run(install.args(["--no-default-features", "--features", WASMTIME_FEATURES]))?;
    }
    installed_wasmtime().context("`cargo install` has not installed wasmtime")
}

/// Returns the wasmtime CLI from the `PATH` or from an earlier run.
pub fn installed_wasmtime() -> Option<PathBuf> {
    which("wasmtime").or_else(|| Some(tools_dir().join("bin").join("wasmtime")).filter(|program| program.is_file()))
}

fn tools_dir() -> PathBuf {
    target_dir().join("bench").join("tools")
}

/// Returns a `PATH` on which the wasmtime CLI is found.
pub(crate) fn search_path() -> Result<OsString> {
    wasmtime()?;
    let path = env::var_os("PATH").unwrap_or_default();
    Ok(env::join_paths(env::split_paths(&path).chain([tools_dir().join("bin")]))?)
}
