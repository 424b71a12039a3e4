//! The measurements and the remedies with which the kubelet handles a shortage.

use std::sync::Arc;

use husk_core::eviction::Observation;
use husk_core::io::InstanceRef;
use tokio::sync::Notify;

use crate::code::cache::StaleCode;
use crate::code::image::{Image, ImageError};
use crate::code::queue::Requester;
use crate::code::usage::CompilerUsage;
use crate::engine::Engine;
use crate::host::dialer::Dialer;
use crate::host::net::Attachment;
use crate::instance::program::Program;
use crate::instance::programs::NeededModules;
use crate::limits::account::Counted;

/// Keeps programs loaded, and their code in the cache.
#[derive(Default)]
pub struct LoadedCode(Vec<Arc<Program>>);

impl LoadedCode {
    /// Compiles or loads the programs of an image for a pod, and adds them.
    pub async fn prepare(
        &mut self,
        engine: &Engine,
        image: &Image,
        requester: &Arc<Requester>,
    ) -> Result<(), ImageError> {
        self.0.append(&mut engine.0.prepare(image, Some(requester)).await?);
        Ok(())
    }

    /// Returns the initial size of the first program's memory, in bytes.
    pub fn initial_memory(&self) -> u64 {
        self.0.first().map_or(0, |program| program.initial_memory)
    }
}

impl Engine {
    /// Makes a guest wait when it cannot grow because the node is full. The result is then notified.
    pub fn arbitrate_memory(&self) -> Arc<Notify> {
        self.0.memory.arbitrate()
    }

    /// Records the usage of all containers at which the machine's memory would run out.
    pub fn set_machine_limit(&self, limit: Option<u64>) {
        self.0.memory.set_machine_limit(limit);
    }

    /// Returns whether guests wait for more memory than the node has left.
    pub fn is_memory_exhausted(&self) -> bool {
        self.0.memory.is_exhausted()
    }

    /// Returns the number of handles or linear memories of all guests.
    pub fn count(&self, counted: Counted) -> u64 {
        self.0.memory.count(counted)
    }

    /// Keeps compiler processes within the memory that `gauge` reports above the eviction `threshold`. Returns the
    /// memory that they hold or have just held, in bytes.
    pub fn limit_compilers(&self, gauge: fn() -> Option<Observation>, threshold: u64) -> u64 {
        if self.0.compiler.is_some() { self.0.compilations.limit(gauge, threshold) } else { 0 }
    }

    /// Passes the bytes that waiting compilations lack to `make_room`, until that returns true. The others fail.
    pub fn answer_compilers(&self, make_room: &mut dyn FnMut(&Arc<Requester>, u64) -> bool) {
        self.0.compilations.answer_demands(make_room);
    }

    /// Returns the usage of compilers by container, and forgets that of the containers that `exists` rejects.
    pub fn compiler_usage(&self, exists: &dyn Fn(&InstanceRef) -> bool) -> Vec<CompilerUsage> {
        self.0.compilations.usage(exists)
    }

    /// Keeps the code of further modules in the cache, besides that in use. Only the first call has an effect.
    pub fn keep_code(&self, modules: NeededModules) {
        let _ = self.0.needed_modules.set(modules);
    }

    /// Unloads the programs that are not in use, if there are more than `max`.
    pub fn unload_idle_code(&self, max: usize) {
        self.0.unload_idle(max);
    }

    /// Removes stale code that is not in use, and returns the bytes freed. Blocks on disk I/O.
    pub fn remove_code(&self, stale: StaleCode) -> u64 {
        self.0.remove_code(stale)
    }

    /// Returns the number of root directories that the engine has created on the disk since the last call.
    pub fn take_new_roots(&self) -> u32 {
        self.0.scratch().take_new_roots()
    }

    /// Returns the sockets for an instance on a microcontroller, whose pod has the address `ip` on this node. The handles
    /// differ from those of another `seed`.
    pub fn remote_dialer(&self, attachment: &Attachment, ip: std::net::Ipv4Addr, seed: u16) -> Dialer {
        crate::instance::network::remote_dialer(&self.0, attachment, ip, seed)
    }
}
