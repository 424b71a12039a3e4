//! Charges the calls that extend a file to the [`Quota`](crate::Quota) of its directory.

pub(crate) mod components;
pub(crate) mod modules;
