//! The state of a board's data partition.

use std::fs;

/// The file in which process 1 of a board describes why changes are not saved. It exists only in that case.
pub const PROBLEM_FILE: &str = "/run/husk-storage";

/// Returns why changes to the data partition are lost at power-off, if they are.
pub fn problem() -> Option<String> {
    fs::read_to_string(PROBLEM_FILE).ok()
}
