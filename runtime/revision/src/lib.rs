//! The Git commit from which Husk was built.
//!
//! This is a crate of its own, so that a new commit rebuilds only the programs that embed it and runs no other build
//! script. Libraries must not depend on it.

#![forbid(unsafe_code)]

/// Returns the full hash of the commit, followed by `-dirty` if the sources had uncommitted changes.
///
/// Returns `None` for a build without Git metadata, such as one from a source archive.
pub fn commit() -> Option<&'static str> {
    Some(env!("HUSK_REVISION")).filter(|commit| !commit.is_empty())
}
