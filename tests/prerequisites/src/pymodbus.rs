//! Finds pymodbus, which simulates Modbus devices.

use std::path::PathBuf;
use std::process::Command;

use crate::{PYMODBUS, cache_dir};

/// The Python packages that the tests use.
pub const REQUIREMENTS: [&str; 2] = ["pymodbus==3.17.0", "pyserial==3.5"];

/// Returns the directory of the virtual environment for pymodbus, whether or not it exists.
pub fn environment() -> Option<PathBuf> {
    Some(cache_dir()?.join(format!("python-{}", REQUIREMENTS[0].replace("==", "-"))))
}

/// Returns a Python interpreter that can import pymodbus, or reports the current test as skipped.
#[track_caller]
pub fn interpreter() -> Option<PathBuf> {
    PYMODBUS.check_some(installed())
}

/// Returns the interpreter that [`interpreter`] would find. Reports no skip.
pub fn installed() -> Option<PathBuf> {
    let python = environment()?.join("bin/python");
    Command::new(&python).args(["-c", "import pymodbus, serial"]).output().ok()?.status.success().then_some(python)
}
