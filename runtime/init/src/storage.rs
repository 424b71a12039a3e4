//! The disks of a board: the data partition and the A/B slots.

pub(crate) mod card;
mod descriptors;
pub(crate) mod disks;
mod grow;
pub(crate) mod journal_writer;
pub(crate) mod mounts;
mod orphans;
mod probe;
mod repair;
pub(crate) mod reset;
pub(crate) mod retry;
pub mod slots;
pub(crate) mod spares;
mod superblock;
pub(crate) mod system_slot;
pub(crate) mod vault;
