//! Host-side tooling for microcontrollers, which does all the work that is too heavy for a board.
//!
//! [`build`] creates a bundle from manifests and modules. A [`Link`] communicates with a board over its serial line. A
//! [`Proxy`] serves the board's state as the Kubernetes API, so that any client displays a board like a gateway.

mod build;
mod compat;
mod fields;
mod link;
mod logs;
mod messages;
mod mirror;
mod modules;
mod proxy;

pub use build::{Built, build, flash_image};
pub use link::{Address, Link};
pub use messages::describe;
pub use proxy::Proxy;
