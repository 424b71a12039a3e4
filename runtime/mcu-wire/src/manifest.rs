//! The manifest of a bundle: its pods, with everything precomputed that the host can compute. Sizes are in bytes.

use alloc::format;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::List;

/// Maximum number of pods in a bundle.
pub const MAX_PODS: usize = 32;

/// The contents of a bundle.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Manifest<'a> {
    /// Name of the bundle.
    pub name: &'a str,
    /// Name of the board that the bundle is built for.
    pub board: &'a str,
    /// Estimated pool usage of the engine with all modules loaded. A board uses the measured value instead.
    pub engine_heap: u32,
    /// A busy loop with which a board measures its speed.
    pub calibration: Command<'a>,
    /// Locations of the compiled modules.
    pub modules: List<'a, Module>,
    /// The pods, in admission order.
    pub pods: List<'a, Pod<'a>>,
}

/// Location of a module compiled for Pulley, wasmtime's interpreter.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Module {
    /// Offset within the bundle's code.
    pub offset: u32,
    /// Size of the module's code.
    pub length: u32,
}

/// A pod in a bundle.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Pod<'a> {
    /// The pod object in JSON. A board only returns it to clients.
    pub object: &'a [u8],
    /// The lifecycle engine's `(PodMeta, PodSpec)` in postcard format, without UID, labels and resources.
    pub spec: &'a [u8],
    /// Total CPU request and limit of the pod's containers.
    pub cpu: Cpu,
    /// The containers, init containers first.
    pub containers: List<'a, Container<'a>>,
}

/// Returns the `metadata.uid` of a pod from the bundle generation and the pod's index. It is short because every event
/// contains it.
pub fn uid(generation: u32, pod: usize) -> String {
    format!("{generation}-{pod}")
}

/// CPU request and limit in millicores.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cpu {
    /// `requests.cpu`.
    pub request: u32,
    /// `limits.cpu`.
    pub limit: Option<u32>,
}

/// A container in a bundle.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Container<'a> {
    /// Name of the container.
    pub name: &'a str,
    /// Whether it is an init, sidecar or app container.
    pub kind: Kind,
    /// Command of the main process.
    pub command: Command<'a>,
    /// Environment variables as NUL-terminated `NAME=value` strings.
    pub env: &'a [u8],
    /// CPU request and limit.
    pub cpu: Cpu,
    /// `limits["husk.dev/fuel"]` (RES-05).
    pub fuel: Option<u64>,
    /// Bit set of the [`Board::devices`](crate::Board::devices) that the container claims.
    pub devices: u32,
    /// Whether the module imports a function for receiving signals.
    pub handles_signals: bool,
    /// Whether the module imports the function for receiving messages.
    pub has_mailbox: bool,
    /// Liveness, readiness and startup probes. Each is a command, or `None` to read the readiness flag that the
    /// container has set.
    pub probes: List<'a, (u8, Option<Command<'a>>)>,
    /// The `postStart` and `preStop` exec hooks.
    pub hooks: List<'a, (u8, Command<'a>)>,
}

/// The kind of a container, which determines when it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Runs to completion before the app containers.
    Init,
    /// Runs alongside the init and app containers.
    Sidecar,
    /// Runs after the init containers.
    App,
}

/// The entry point and memory needs of an instance.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Command<'a> {
    /// Index into [`Manifest::modules`].
    pub module: u8,
    /// Exported function to call. Its return value, if any, is the exit code.
    pub function: &'a str,
    /// Arguments as NUL-terminated strings.
    pub arguments: &'a [u8],
    /// Maximum size of the linear memory.
    pub memory: u32,
    /// Engine heap needed by the instance, excluding its memory and stacks.
    pub heap: u32,
}
