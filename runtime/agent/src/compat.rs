//! Placeholder.
#[doc(hidden)]
pub use husk_api::duration::ConfigDuration as Span;
