//! The date of a build. It depends only on the sources, so that builds are reproducible.

use std::env;
use std::process::Command;

use anyhow::{Context, Result};

use crate::run::{output, root};

/// The earliest date of a build, in seconds since the Unix epoch (2026-01-01).
pub(crate) const EARLIEST: u64 = 1_767_225_600;

/// Returns `SOURCE_DATE_EPOCH` or else the time of the last commit, and at least [`EARLIEST`].
pub(crate) fn get() -> Result<u64> {
    let commit =
        output(Command::new("git").current_dir(root()).args(["log", "-1", "--no-show-signature", "--format=%ct"]));
    select(env::var("SOURCE_DATE_EPOCH").ok().as_deref(), commit.ok().as_deref())
}

fn select(variable: Option<&str>, commit: Option<&str>) -> Result<u64> {
    let Some(text) = variable.filter(|text| !text.is_empty()).or(commit) else { return Ok(EARLIEST) };

    // The timestamps of an initramfs have 32 bits.
    let seconds: u32 = text.parse().with_context(|| {
        format!("{text:?} is not a valid build date; set SOURCE_DATE_EPOCH to a number of seconds since 1970")
    })?;
    Ok(EARLIEST.max(seconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_takes_precedence_over_commit() {
        assert_eq!(select(Some("1800000000"), Some("1900000000")).expect("valid"), 1_800_000_000);
        assert_eq!(select(Some(""), Some("1900000000")).expect("valid"), 1_900_000_000);
        assert!(select(Some("today"), None).expect_err("invalid").to_string().contains("SOURCE_DATE_EPOCH"));
    }

    #[test]
    fn constant_is_floor_and_fallback() {
        assert_eq!(select(Some("1"), None).expect("valid"), EARLIEST);
        assert_eq!(select(None, None).expect("valid"), EARLIEST);
    }
}
