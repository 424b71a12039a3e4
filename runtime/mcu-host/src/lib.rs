//! The workstation's side of a microcontroller, where all is done that is too heavy for one.
//!
//! [`build`] makes a bundle of manifests and modules. A [`Link`] talks to a board over its serial line. A [`Proxy`] serves what it hears
//! there as the Kubernetes API, so that every client shows a board as it shows a gateway.

mod build;
mod fields;
mod link;
mod logs;
mod mirror;
mod modules;
mod proxy;
mod words;

pub use build::{Built, build, flash_image};
pub use link::{Address, Link};
pub use proxy::Proxy;
pub use words::describe;
