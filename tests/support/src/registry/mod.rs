//! Local registries for tests: a real one, and a mock that injects faults.

mod faulty;
mod image;
mod process;
mod tokens;
mod web;

pub use self::faulty::{Fault, FaultyRegistry};
pub use self::image::{Artifact, Image, digest};
pub use self::process::{PASSWORD, Registry, Settings, USER};
pub use self::tokens::{IDENTITY_TOKEN, TokenServer, pem};
