//! A board as a node: a gateway adds and removes single pods, serves their sockets, and updates the firmware.
//!
//! Each such pod has a *place* in flash, which holds a bundle with that one pod. The bundle's modules
//! are further bundles, which hold only code and are signed by the owner. The outer one is not signed. An `Order` of
//! the gateway names its digest. A bundle that exceeds a sector continues in the next places.

#[cfg(feature = "channel")]
pub mod channel;
mod extension;
mod layout;
mod message;
pub mod net;
mod order;
pub mod v3;

pub use self::extension::Extension;
pub use self::layout::{FIRMWARE_HEADER, FirmwareAreas, Identity, flash_size, has_room, place, places};
pub use self::message::{Area, Hello, Problem, Refusal, Request, Resident, Response, State, VERSION, read, write};
pub use self::order::{Change, Order};

/// The number of the pod in the first place, in the messages of version 1. Lower numbers are the bundle's pods.
pub const FIRST_PLACE: u8 = crate::manifest::MAX_PODS as u8;
/// Maximum number of places of a board.
pub const MAX_PLACES: usize = 12;

/// The value of `Manifest::board` in a bundle of code, which runs on every board. No board has this name, so none takes
/// the signature for that of a complete bundle. For native code, the architecture follows.
pub const CODE: &str = "code:";
/// The start of `Manifest::board` in a firmware update. The name of the board follows.
pub const FIRMWARE: &str = "firmware:";
