//! Deprecated names that programs written against a release still use.

#[doc(hidden)]
#[deprecated(note = "renamed to `OpenErrorKind`")]
pub use crate::devices::OpenErrorKind as Refusal;
#[cfg(not(target_family = "wasm"))]
use crate::{devices::native::Duty, sys::native};

#[cfg(not(target_family = "wasm"))]
#[doc(hidden)]
#[deprecated(note = "renamed to `reported_readiness`")]
pub fn said_ready() -> Option<bool> {
    native::reported_readiness()
}

#[cfg(not(target_family = "wasm"))]
impl Duty {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `MAX`")]
    pub const MOST: u16 = Self::MAX;
}
