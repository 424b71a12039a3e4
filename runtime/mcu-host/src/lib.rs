//! Host-side tooling for microcontrollers, which does all the work that is too heavy for a board.
//!
//! [`build`] creates a bundle from manifests and modules. A [`Link`] communicates with a board over its serial line. A
//! [`Proxy`] serves the board's state as the Kubernetes API, so that any client displays a board like a gateway.

#![forbid(unsafe_code)]

mod build;
mod copies;
mod firmware_format;
mod link;
mod messages;
mod migrate;
mod mirror;
mod modules;
mod node;
mod pins;
mod proxy;
mod signing;
mod signing_time;
mod sources;

pub use build::{Built, build, flash_image};
pub use husk_mcu_node::model::board as board_of_model;
pub use link::{Address, Link};
pub use messages::describe;
pub use proxy::Proxy;

pub use firmware_format::convert as convert_for_firmware;
pub use migrate::migrate;
pub use node::{Provision, firmware_update, node_image};
pub use pins::{Declarations, check_peripherals};
pub use signing::{CodeKind, Footprint, Signed, sign_module_for};
pub use signing_time::{check_not_older, with_signing_time};
pub use sources::{flashed_part, read_file};
