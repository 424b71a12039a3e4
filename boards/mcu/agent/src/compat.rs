//! Deprecated names that board crates written against a release still use.

#[doc(hidden)]
#[deprecated(note = "renamed to `Peripheral`")]
pub use crate::hardware::Peripheral as Device;
