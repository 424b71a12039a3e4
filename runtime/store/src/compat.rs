//! Deprecated items that programs written against a release still use.

#[doc(hidden)]
#[deprecated(note = "renamed to `Quarantined`")]
pub type SetAside = crate::Quarantined;
