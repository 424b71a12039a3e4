//! The disks of a board: the data partition and the A/B slots.

pub(crate) mod card;
pub(crate) mod disks;
mod grow;
pub(crate) mod journal_writer;
pub(crate) mod mounts;
mod repair;
pub(crate) mod reset;
pub mod slots;
mod superblock;
pub(crate) mod system_slot;
pub(crate) mod vault;
