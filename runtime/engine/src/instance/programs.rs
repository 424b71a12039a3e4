//! The engine's compiled programs: loading, sharing and evicting them.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};

use tokio::sync::OnceCell;

use super::engine_state::EngineState;
use crate::code::cache::StaleCode;
use crate::code::image::{Image, ImageError, ModuleFile, release_1_key};
use crate::code::load::store_in_cache;
use crate::code::queue::{Requester, Ticket};
use crate::instance::program::Program;

/// Number of compiled modules in memory above which unused ones are evicted.
const MAX_IDLE_PROGRAMS: usize = 64;

/// A compiled program, or a compilation in progress that later callers wait for.
pub(crate) type Slot = Arc<OnceCell<Arc<Program>>>;

/// Returns the SHA-256 of each module whose code must stay in the cache, or `None` after a failure. It may block.
pub type NeededModules = Arc<dyn Fn() -> Option<Vec<[u8; 32]>> + Send + Sync>;

impl EngineState {
    /// Returns the programs of all modules of an image, starting with that of the entry module.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        image: &Image,
        requester: Option<&Arc<Requester>>,
    ) -> Result<Vec<Arc<Program>>, ImageError> {
        let mut programs = Vec::new();
        for module in image.modules() {
            programs.push(self.program_for(module, requester).await?);
            self.cache.iter().for_each(|cache| _ = cache.note_use(&module.key));
        }
        Ok(programs)
    }

    /// Implements [`Engine::needs_compilation`](crate::Engine::needs_compilation).
    pub(crate) async fn needs_compilation(&self, image: &Image) -> bool {
        let is_missing = |module: &&ModuleFile| {
            module.code.is_empty() && !self.slot(&module.key).initialized() && !self.has_failed(module)
        };
        let missing: Vec<[u8; 32]> = image.modules().filter(is_missing).map(|module| module.key).collect();
        if missing.is_empty() || !self.runtimes.can_compile() {
            return false;
        }
        let Some(cache) = self.cache.clone() else { return true };
        self.blocking(move || !missing.iter().all(|module| cache.contains(module))).await
    }

    /// Implements [`Engine::compiled`](crate::Engine::compiled).
    pub(crate) fn compiled(&self) -> u64 {
        self.compiled.load(Ordering::Relaxed)
    }

    /// Removes unneeded code that is stale or beyond the size limit from the cache, and returns the bytes freed.
    pub(crate) fn remove_code(&self, stale: StaleCode) -> u64 {
        let needed = || self.needed_code();
        let freed = self.cache.as_ref().map_or(0, |cache| cache.clear(stale, &needed) + cache.prune(None, &needed));

        // A removed file keeps its blocks while it is mapped, also one of an image.
        if freed > 0 || stale != StaleCode::Orphaned {
            self.unload_idle(0);
        }
        freed
    }

    /// Unloads the programs that are not in use, if there are more than `max`.
    pub(crate) fn unload_idle(&self, max: usize) {
        let mut programs = self.programs();
        if programs.values().filter(|slot| !is_used(slot)).count() > max {
            programs.retain(|_, slot| is_used(slot));
        }
    }

    /// Returns the keys of the modules whose code must stay in the cache.
    fn needed_code(&self) -> Option<HashSet<[u8; 32]>> {
        let mut keys = HashSet::new();
        for digest in self.needed_modules.get().map_or(Some(Vec::new()), |list| list())? {
            keys.insert(release_1_key(&digest));
            keys.insert(digest);
        }

        // The list above may have taken a while, so the programs come last.
        keys.extend(self.programs().iter().filter(|(_, slot)| is_used(slot)).map(|(key, _)| *key));
        Some(keys)
    }

    fn programs(&self) -> MutexGuard<'_, HashMap<[u8; 32], Slot>> {
        self.programs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the compiled program for a module. Concurrent callers share one compilation.
    pub(crate) async fn program(self: &Arc<Self>, module: &ModuleFile) -> Result<Arc<Program>, ImageError> {
        self.program_for(module, None).await
    }

    async fn program_for(
        self: &Arc<Self>,
        module: &ModuleFile,
        requester: Option<&Arc<Requester>>,
    ) -> Result<Arc<Program>, ImageError> {
        // Images with the same module share its program, unless they differ in its translation.
        let slot = self.slot(&module.translation.unwrap_or(module.key));
        if let Some(program) = slot.get() {
            return Ok(program.clone());
        }

        // A caller that only waits for another's compilation still raises its priority.
        let ticket = Arc::new(self.compilations.join(module.key, module.size, requester.cloned().unwrap_or_default()));
        let program = slot.get_or_try_init(|| Box::pin(self.build(module, ticket, requester))).await?;
        Ok(program.clone())
    }

    async fn build(
        self: &Arc<Self>,
        module: &ModuleFile,
        ticket: Arc<Ticket>,
        requester: Option<&Arc<Requester>>,
    ) -> Result<Arc<Program>, ImageError> {
        module.check_interfaces()?;

        let (inner, file) = (self.clone(), module.clone());
        let load = move || Program::load(&inner.runtimes, inner.cache.as_deref(), &file);
        if let Some(loaded) = self.blocking(load).await {
            return loaded;
        }

        let code = self.compile_in_turn(module, &ticket, requester).await?;
        let (inner, module) = (self.clone(), module.clone());
        self.blocking(move || {
            let cached = inner.cache.as_ref().and_then(|cache| store_in_cache(cache, &module, &code));
            let program = Program::from_code(&inner.runtimes, cached.as_deref(), &code, &module);
            drop((code, ticket));

            inner.prune_cache(cached.as_deref());
            husk_util::trim_heap();
            program
        })
        .await
    }

    /// Brings the cache within its limit, after a file has been `stored`.
    fn prune_cache(&self, stored: Option<&Path>) {
        // A removed file keeps its blocks while it is mapped.
        if self.cache.as_ref().is_some_and(|cache| cache.prune(stored, &|| self.needed_code()) > 0) {
            self.unload_idle(0);
        }
    }

    fn slot(&self, key: &[u8; 32]) -> Slot {
        let mut programs = self.programs();
        if programs.len() > MAX_IDLE_PROGRAMS && !programs.contains_key(key) {
            programs.retain(|_, slot| is_used(slot));
        }
        programs.entry(*key).or_default().clone()
    }
}

/// Returns whether a container uses the program or a caller is waiting for it.
fn is_used(slot: &Slot) -> bool {
    Arc::strong_count(slot) > 1 || slot.get().is_some_and(|program| Arc::strong_count(program) > 1)
}
