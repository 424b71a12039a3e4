//! The disks of a board: the data partition and the A/B slots.

pub(crate) mod disks;
mod grow;
pub(crate) mod journal_writer;
pub(crate) mod mounts;
mod repair;
pub mod slots;
mod superblock;
pub(crate) mod system_slot;
