//! The measurements and the remedies with which the kubelet handles a shortage.

use std::sync::Arc;

use tokio::sync::Notify;

pub use crate::code::cache::StaleCode;
use crate::code::image::Image;
use crate::engine::Engine;
use crate::instance::container::Container;
use crate::instance::program::Program;
pub use crate::limits::account::Counted;

/// Keeps programs loaded, and their code in the cache.
#[derive(Default)]
pub struct LoadedCode(Vec<Arc<Program>>);

impl LoadedCode {
    /// Adds the programs of an image that has been prepared.
    pub fn add(&mut self, engine: &Engine, image: &Image) {
        self.0.extend(image.modules().filter_map(|module| engine.0.loaded(module)));
    }

    /// Returns the initial size of the first program's memory, in bytes.
    pub fn initial_memory(&self) -> u64 {
        self.0.first().map_or(0, |program| program.initial_memory)
    }
}

#[doc(hidden)]
impl Engine {
    /// Makes a guest wait when it cannot grow because the node is full. The result is then notified.
    pub fn arbitrate_memory(&self) -> Arc<Notify> {
        self.0.memory.arbitrate()
    }

    /// Returns whether guests wait for more memory than the node has left.
    pub fn is_memory_exhausted(&self) -> bool {
        self.0.memory.is_exhausted()
    }

    /// Returns the number of handles or linear memories of all guests.
    pub fn count(&self, counted: Counted) -> u64 {
        self.0.memory.count(counted)
    }

    /// Unloads the programs that are not in use, if there are more than `max`.
    pub fn unload_idle_code(&self, max: usize) {
        self.0.unload_idle(max);
    }

    /// Removes stale code that is not in use, and returns the bytes freed. Blocks on disk I/O.
    pub fn remove_code(&self, stale: StaleCode) -> u64 {
        self.0.remove_code(stale)
    }
}

#[doc(hidden)]
impl Container {
    /// Returns the number of handles or linear memories of all instances.
    pub fn count(&self, counted: Counted) -> u64 {
        self.0.context.memory.count(counted)
    }
}
