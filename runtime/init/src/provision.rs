//! Gives a board its name, its cluster and its software from its card or a USB drive.

pub(crate) mod config;
mod document;
pub(crate) mod hostname;
pub(crate) mod install;
pub(crate) mod join;
pub(crate) mod partition;
pub(crate) mod setup;
pub(crate) mod usb;
