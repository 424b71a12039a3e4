//! The facilities of the kernel that several parts of init use.

pub(crate) mod child;
pub(crate) mod efi;
pub(crate) mod event;
pub(crate) mod modules;
pub(crate) mod power;
pub(crate) mod progress;
pub(crate) mod socket;
pub(crate) mod tpm;
pub(crate) mod watchdog;
