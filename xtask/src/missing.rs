//! The error for a prerequisite that this machine lacks, which `cargo xtask test` reports as a skip.

use std::fmt;

use anyhow::{Error, Result};

/// A missing prerequisite, with its remedy.
#[derive(Debug)]
pub(crate) struct Missing(String);

impl Missing {
    /// Returns an error with a message that names the prerequisite and the remedy.
    pub(crate) fn error(message: impl Into<String>) -> Error {
        Self(message.into()).into()
    }

    /// Returns the error for a tool that could not be installed.
    pub(crate) fn tool(name: &str, cause: &Error) -> Error {
        Self::error(format!("{name} is missing: {cause:#}"))
    }

    /// Returns one error that lists all `reasons`, unless there are none.
    pub(crate) fn all(reasons: &[String]) -> Result<()> {
        if reasons.is_empty() { Ok(()) } else { Err(Self::error(reasons.join("\n  "))) }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Missing {}

/// The treatment of a missing prerequisite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Skip,
    Fail,
}

impl Policy {
    /// Returns `Fail` under `CI=true`, and `Skip` otherwise.
    pub(crate) fn current() -> Self {
        if husk_prerequisites::is_ci() { Self::Fail } else { Self::Skip }
    }

    /// Returns the reason for a skip if the policy tolerates the error in `result`, and passes on any other error.
    pub(crate) fn skip_reason(self, result: Result<()>) -> Result<Option<String>> {
        match result {
            Ok(()) => Ok(None),
            Err(error) if !error.is::<Missing>() => Err(error),
            Err(error) if self == Self::Fail => Err(error.context("a missing prerequisite is a failure under CI=true")),
            Err(error) => Ok(Some(format!("{error:#}"))),
        }
    }
}

/// Turns a missing prerequisite into a warning, except under CI.
pub(crate) fn warn(result: Result<()>) -> Result<()> {
    if let Some(reason) = Policy::current().skip_reason(result)? {
        eprintln!("warning: skipped: {reason}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn only_a_missing_prerequisite_outside_ci_is_a_skip() {
        let missing = || Err(Missing::error("install QEMU").context("virt-armv7"));
        assert_eq!(Policy::Skip.skip_reason(missing()).expect("a skip").as_deref(), Some("virt-armv7: install QEMU"));
        assert!(Policy::Fail.skip_reason(missing()).is_err());
        assert!(Policy::Skip.skip_reason(Err(anyhow!("a test failed"))).is_err());
        assert_eq!(Policy::Fail.skip_reason(Ok(())).expect("a pass"), None);
    }
}
