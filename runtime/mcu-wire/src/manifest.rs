//! The pods of a bundle, with all that can be worked out on a workstation worked out. Sizes are in bytes.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::List;

/// Most pods of a bundle.
pub const MAX_PODS: usize = 32;

/// What is in a bundle.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Manifest<'a> {
    /// What it is called.
    pub name: &'a str,
    /// The kind of board that it is for.
    pub board: &'a str,
    /// What the engine is expected to take of the pool with all modules. A board goes by what it does take.
    pub engine_heap: u32,
    /// What computes for ever, so that a board finds out how fast it is.
    pub calibration: Command<'a>,
    /// Code.
    pub modules: List<'a, Module>,
    /// In the order in which they are admitted.
    pub pods: List<'a, Pod<'a>>,
}

/// Code for Pulley, wasmtime's interpreter.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Module {
    /// Where it begins in the code of the bundle.
    pub offset: u32,
    /// Its size.
    pub length: u32,
}

/// A pod.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Pod<'a> {
    /// Its object in JSON, which a board only hands to who asks.
    pub object: &'a [u8],
    /// `(PodMeta, PodSpec)` of the lifecycle engine in the postcard format, without uid, labels and resources.
    pub spec: &'a [u8],
    /// Of all its containers together.
    pub cpu: Cpu,
    /// Init containers first.
    pub containers: List<'a, Container<'a>>,
}

/// `metadata.uid` of a pod of the so-manieth bundle that a board runs. It is short, for it is in every event.
pub fn uid(generation: u32, pod: usize) -> String {
    format!("{generation}-{pod}")
}

/// Thousandths of the processor.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cpu {
    /// `requests.cpu`.
    pub request: u32,
    /// `limits.cpu`.
    pub limit: Option<u32>,
}

/// A container.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Container<'a> {
    /// `name`.
    pub name: &'a str,
    /// When it runs.
    pub kind: Kind,
    /// What it runs.
    pub command: Command<'a>,
    /// `NAME=value`, each with a NUL at its end.
    pub env: &'a [u8],
    /// Its part of the processor.
    pub cpu: Cpu,
    /// `limits["husk.dev/fuel"]` (RES-05).
    pub fuel: Option<u64>,
    /// What it claims of [`Board::devices`](crate::Board::devices): a bit for each.
    pub devices: u32,
    /// Its module imports a function for signals.
    pub handles_signals: bool,
    /// Its module imports the function that takes messages.
    pub has_mailbox: bool,
    /// Liveness, readiness, startup: a command, or none for what the container has said of itself.
    pub probes: List<'a, (u8, Option<Command<'a>>)>,
    /// postStart and preStop, where they are commands.
    pub hooks: List<'a, (u8, Command<'a>)>,
}

/// When a container runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Before the apps, to its end.
    Init,
    /// Beside init containers and apps.
    Sidecar,
    /// After the init containers.
    App,
}

/// What an instance runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Command<'a> {
    /// Which of [`Manifest::modules`].
    pub module: u8,
    /// The function that is called. What it returns, if anything, is the exit code.
    pub function: &'a str,
    /// Each with a NUL at its end.
    pub arguments: &'a [u8],
    /// What its memory may grow to.
    pub memory: u32,
    /// What the engine keeps of it beside memory and stacks.
    pub heap: u32,
}
