//! Local registries for tests: a real one, and a mock that injects faults.

mod careless;
mod image;
mod process;
mod tokens;
mod web;

pub(crate) use self::careless::{Careless, Fault};
pub(crate) use self::image::{Artifact, Image, digest};
pub(crate) use self::process::{PASSWORD, Registry, Setting, USER};
pub(crate) use self::tokens::{Tokens, pem};
