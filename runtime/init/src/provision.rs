//! Gives a board its name, its cluster and its software from the data partition or a USB drive.

pub(crate) mod hostname;
pub(crate) mod join;
pub(crate) mod usb;
