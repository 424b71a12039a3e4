//! The disks of a board: the data partition and the A/B slots.

mod boot_disk;
pub(crate) mod card;
pub(crate) mod descriptors;
pub(crate) mod disks;
mod grow;
pub(crate) mod install;
pub(crate) mod journal_writer;
pub(crate) mod loop_device;
pub(crate) mod mounts;
mod orphans;
mod probe;
pub(crate) mod repair;
pub(crate) mod reset;
pub(crate) mod retry;
pub mod slots;
pub(crate) mod spares;
mod superblock;
pub(crate) mod system_slot;
pub(crate) mod vault;
