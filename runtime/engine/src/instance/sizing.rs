//! Determines the memory limit that a container needs. Only an engine that debugs its guests collects the data.
//!
//! The peak usage is not enough: probes and hooks may not have coincided, and some limits depend on the free memory.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::instance::container::Container;
use crate::instance::toolbox::Purpose;
use crate::limits::memory::ExecMemory;

/// Memory that must stay free for the engine to admit a connection, a TLS session or an HTTP request, in bytes.
const HEADROOM: u64 = 512 << 10;
/// Assumed growth of a program that has not run, in bytes.
const ASSUMED_GROWTH: u64 = 2 << 20;

/// The measurements of one container.
#[derive(Debug, Default)]
pub(crate) struct Sizing {
    /// The commands of its probes and hooks.
    commands: Mutex<Vec<(Vec<String>, Arc<ExecMemory>)>>,
    /// Size of the largest instance of its HTTP handler, in bytes.
    pub(crate) handler: AtomicU64,
    /// Whether its HTTP handler has finished a request.
    pub(crate) has_served: AtomicBool,
    /// The smallest memory limit that would have admitted all connections of its HTTP server.
    pub(crate) limit_for_connections: AtomicU64,
}

/// An amount of memory in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// The code has run, and needed this much.
    Measured(u64),
    /// The code has not run to its end.
    Estimated(u64),
}

impl Sizing {
    /// Returns the measurements of a command, which all its runs share.
    pub(crate) fn command(&self, command: &[String]) -> Arc<ExecMemory> {
        let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, memory)) = commands.iter().find(|(known, _)| known == command) {
            return memory.clone();
        }

        let memory = Arc::<ExecMemory>::default();
        commands.push((command.to_vec(), memory.clone()));
        memory
    }
}

impl Container {
    /// Returns whether the memory limit of a container or of its pod has rejected an allocation.
    pub fn has_reached_memory_limit(&self) -> bool {
        self.0.context.memory.has_refused()
    }

    /// Returns whether an exited container has instantiated an HTTP handler.
    pub fn has_http_handler(&self) -> bool {
        self.0.context.sizing.as_ref().is_some_and(|sizing| sizing.handler.load(Ordering::Relaxed) > 0)
    }

    /// Returns the memory that an exited container needs for its main process or its HTTP handler.
    pub fn main_memory(&self) -> Need {
        let context = &self.0.context;
        let used = context.memory.main_peak();
        let Some(sizing) = &context.sizing else { return Need::Estimated(used + HEADROOM) };

        // A probe gets an instance of its own while the others are busy.
        let handler = sizing.handler.load(Ordering::Relaxed);
        let bytes = (used + handler + HEADROOM).max(sizing.limit_for_connections.load(Ordering::Relaxed));
        if handler > 0 && !sizing.has_served.load(Ordering::Relaxed) {
            return Need::Estimated(bytes + 2 * ASSUMED_GROWTH);
        }
        Need::Measured(bytes)
    }

    /// Returns the memory that one run of an exec probe or hook needs in an exited container.
    pub async fn exec_memory(&self, command: &[String]) -> Need {
        if command.is_empty() || self.reads_ready_flag(command) {
            return Need::Measured(0);
        }

        let context = &self.0.context;
        let runs = context.sizing.as_ref().map(|sizing| sizing.command(command)).unwrap_or_default();
        let seen = runs.peak.load(Ordering::Relaxed);
        if runs.has_succeeded.load(Ordering::Relaxed) {
            return Need::Measured(seen);
        }

        // A command that cannot start needs no memory.
        let Ok((program, _)) = context.exec_program(command, Purpose::ProbeOrHook).await else {
            return Need::Estimated(seen);
        };
        let is_main = context.main.get().is_some_and(|main| main.as_ptr() == Arc::as_ptr(&program));
        let like_main = if is_main { context.memory.main_peak() } else { 0 };
        Need::Estimated((program.initial_memory + ASSUMED_GROWTH).max(like_main).max(seen))
    }
}
