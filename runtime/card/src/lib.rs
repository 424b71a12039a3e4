//! Assembles the card and the update of a Linux board from a kit, without a compiler, root or any other program.
//!
//! ```text
//! kit ──▶ system (a slot's image) ──┬─▶ card, with the owner's settings
//!                                   └─▶ update file
//! ```

#![forbid(unsafe_code)]

mod authenticode;
mod card;
mod cpio;
mod device_tree;
mod drivers;
mod error;
mod files;
mod image;
mod kit;
mod machine;
mod modules;
mod overlay;
mod pe;
mod system;

pub use authenticode::{Signer, signed_public_key};
pub use card::{CardOptions, VendorLoader, write_card, write_small_system};
pub use cpio::Archive;
pub use device_tree::DeviceTree;
pub use drivers::{Device, Drivers, Role};
pub use error::Error;
pub use files::{Files, read_file, read_tree};
pub use image::{CardImage, InstalledSystem};
pub use kit::{Kit, KitInfo, Loader, parts};
pub use machine::{Firmware, Machine, user_network};
pub use modules::{ESSENTIAL, GATEWAY_DRIVERS, Modules};
pub use overlay::{KernelOrigin, OverlayEntry, Overlays};
pub use pe::section;
pub use system::{System, SystemOptions, VendorKernel};
