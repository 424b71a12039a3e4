//! Finds the Kubernetes client for Python.

use std::path::PathBuf;
use std::process::Command;

use crate::{PYTHON_CLIENT, cache_dir};

/// Version of the Python package `kubernetes` that the tests use.
pub const VERSION: &str = "37.0.3";

/// Returns the directory of the virtual environment for the client, whether or not it exists.
pub fn environment() -> Option<PathBuf> {
    Some(cache_dir()?.join(format!("python-kubernetes-{VERSION}")))
}

/// Returns a Python interpreter that can import the client, or reports the current test as skipped.
#[track_caller]
pub fn interpreter() -> Option<PathBuf> {
    PYTHON_CLIENT.check_some(installed())
}

/// Returns the interpreter that [`interpreter`] would find. Reports no skip.
pub fn installed() -> Option<PathBuf> {
    let python = environment()?.join("bin/python");
    Command::new(&python).args(["-c", "import kubernetes"]).output().ok()?.status.success().then_some(python)
}
