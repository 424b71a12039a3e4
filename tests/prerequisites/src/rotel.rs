//! Finds Rotel, an OpenTelemetry collector that its makers publish as a Python package.

use std::path::PathBuf;
use std::process::Command;

/// The package, with the version that the tests were written for.
pub const REQUIREMENTS: [&str; 1] = ["rotel==0.0.1a15"];

/// Returns the directory of the virtual environment for Rotel, whether or not it exists.
pub fn environment() -> Option<PathBuf> {
    Some(crate::cache_dir()?.join("python-rotel-0.0.1a15"))
}

/// Returns the path of the collector's program, if it is installed.
pub fn installed() -> Option<PathBuf> {
    let script = "import importlib.util; print(importlib.util.find_spec('rotel').submodule_search_locations[0])";
    let output = Command::new(environment()?.join("bin/python")).args(["-c", script]).output().ok()?;
    Some(PathBuf::from(String::from_utf8(output.stdout).ok()?.trim()).join("rotel-agent")).filter(|path| path.is_file())
}
