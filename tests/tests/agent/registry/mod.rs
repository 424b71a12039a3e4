//! Local registries for tests: a real one, and a mock that injects faults.

mod faulty;
mod image;
mod process;
mod tokens;
mod web;

pub(crate) use self::faulty::{Fault, FaultyRegistry};
pub(crate) use self::image::{Artifact, Image, digest};
pub(crate) use self::process::{PASSWORD, Registry, Settings, USER};
pub(crate) use self::tokens::{IDENTITY_TOKEN, TokenServer, pem};
