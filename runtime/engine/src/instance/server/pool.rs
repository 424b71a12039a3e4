//! A pool of memories, tables and stacks for the short-lived instances of server containers.
//!
//! Mapping and unmapping them for every request costs more than a small handler does. wasmtime selects the allocator
//! per engine, so the pool has its own engine, which maps the same code file again. It exists only while a server
//! container uses it. An instance that finds no free slot is allocated on demand, like any other.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use husk_compiler::{CodeConfig, Preemption};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::Linker;
use wasmtime::{Enabled, PoolingAllocationConfig, ensure};
use wasmtime_wasi_http::p2::bindings::ProxyPre;

use super::export::ExportsPre;
use crate::host::guest::Guest;
use crate::host::linker::component_linker;
use crate::host::net::ServerConfig;
use crate::limits::memory::{MAX_ELEMENTS, MAX_PARTS};

/// Maximum number of pooled instances on the node.
const MAX_SLOTS: u64 = 64;
/// Address space that one slot reserves, rounded up, in bytes.
const SLOT_SIZE: u64 = 5 << 30;
/// Maximum number of tables of a pooled instance. Toolchains emit two or three, and Husk's fuel counter adds one per
/// module.
const TABLES_PER_SLOT: u32 = 8;
/// Bytes of a free slot's linear memory that are reset in place instead of being returned to the kernel.
const RESIDENT_MEMORY: usize = 256 << 10;
/// Bytes of a free slot's stack that are reset in place.
const RESIDENT_STACK: usize = 32 << 10;
/// Bytes of each of a free slot's tables that are reset in place.
const RESIDENT_TABLE: usize = 4 << 10;

/// The node's pools, one for each fuel counter, which are created on first use.
pub(crate) struct Pools(Vec<(CodeConfig, Mutex<Weak<Pool>>)>);

struct Pool {
    linker: Linker<Guest>,
    slots: Arc<Semaphore>,
}

/// A handler whose instances are allocated from the pool.
pub(super) struct PooledHandler {
    pub(super) exports: ExportsPre,
    pool: Arc<Pool>,
}

impl Pools {
    pub(crate) fn new(code: CodeConfig) -> Self {
        // A pooled memory cannot outgrow its reservation, and the epoch timer does not serve the pool.
        let is_possible = code.memory_reservation.is_none() && code.preemption != Preemption::Epochs && slots() > 0;
        let kinds = [code].into_iter().chain(code.fallback()).chain(code.last_resort()).filter(|_| is_possible);
        Self(kinds.map(|code| (code, Mutex::default())).collect())
    }

    /// Loads the handler in a file of trusted code. Blocks on disk I/O.
    pub(super) fn load(&self, code: &Path, preemption: Preemption) -> wasmtime::Result<PooledHandler> {
        let pool = self.pool(preemption)?;
        let component = crate::code::load::open_component(pool.linker.engine(), code)?;
        let needs = component.resources_required();
        let fits = needs.is_some_and(|needs| needs.num_memories <= 1 && needs.num_tables <= TABLES_PER_SLOT);
        ensure!(fits, "the component has too many memories or tables");
        Ok(PooledHandler { exports: ExportsPre::P2(ProxyPre::new(pool.linker.instantiate_pre(&component)?)?), pool })
    }

    fn pool(&self, preemption: Preemption) -> wasmtime::Result<Arc<Pool>> {
        let found = self.0.iter().find(|(code, _)| code.preemption == preemption);
        let (code, current) = found.ok_or_else(|| wasmtime::Error::msg("the node's settings rule it out"))?;
        let mut current = current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = current.upgrade() {
            return Ok(pool);
        }
        let mut config = code.to_wasmtime();
        // A garbage-collected heap would occupy a second memory slot, so code that needs one is not pooled.
        config.gc_support(false).wasm_exceptions(false);
        config.async_stack_zeroing(true).allocation_strategy(pooling(slots()));
        let linker = component_linker(&wasmtime::Engine::new(&config)?)?;
        let pool = Arc::new(Pool { linker, slots: Arc::new(Semaphore::new(slots() as usize)) });
        *current = Arc::downgrade(&pool);
        Ok(pool)
    }
}

impl PooledHandler {
    /// Reserves a slot, if one is free. The permit must outlive the instance's store.
    pub(super) fn reserve(&self, server: &ServerConfig) -> Option<OwnedSemaphorePermit> {
        // Instances that are reused keep their slots while they are idle, so they leave half of the pool to others.
        if server.requests_per_instance.get() > 1 && self.pool.slots.available_permits() <= slots() as usize / 2 {
            return None;
        }
        self.pool.slots.clone().try_acquire_owned().ok()
    }
}

fn pooling(slots: u32) -> PoolingAllocationConfig {
    let mut config = PoolingAllocationConfig::new();
    config.total_component_instances(slots).total_core_instances(slots * MAX_PARTS as u32);
    config.total_memories(slots).total_stacks(slots).total_tables(slots * TABLES_PER_SLOT);
    config.max_tables_per_module(TABLES_PER_SLOT).table_elements(MAX_ELEMENTS);
    config.async_stack_keep_resident(RESIDENT_STACK).table_keep_resident(RESIDENT_TABLE);
    // Otherwise, wasmtime would overwrite the lowest pages, whether or not the guest has used them.
    if PoolingAllocationConfig::is_pagemap_scan_available() {
        config.pagemap_scan(Enabled::Auto).linear_memory_keep_resident(RESIDENT_MEMORY);
    }
    config
}

/// Returns the number of slots that fit into a sixteenth of the address space, whose size depends on the kernel.
fn slots() -> u32 {
    (husk_compiler::address_space::size() / 16 / SLOT_SIZE).min(MAX_SLOTS) as u32
}
