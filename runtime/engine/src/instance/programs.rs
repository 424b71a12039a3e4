//! The engine's compiled programs: loading, compiling, sharing and evicting them.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use husk_compiler::CodeConfig;
use husk_compiler::binary::imports_only;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};

use super::engine_state::EngineState;
use crate::code::cache::StaleCode;
use crate::code::image::{Image, ImageError, ModuleFile};
use crate::instance::program::Program;

/// Number of compiled modules in memory above which unused ones are evicted.
const MAX_IDLE_PROGRAMS: usize = 64;
/// Error detail for a compilation that was cancelled because of memory pressure.
const COMPILE_CANCELLED: &str = "the node is low on memory; compilation will be retried in a few minutes";
/// Delay before a module is compiled again after a compiler failure.
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// Size of a module from which its imports are checked first, in bytes. A smaller one compiles within a few seconds.
const CHECK_IMPORTS_FROM: usize = 512 << 10;

/// The reason why a module could not be compiled.
pub(crate) enum Failure {
    /// Compilation exceeded the limit described here.
    TooCostly(String),
    /// The compiler failed with this message at this time.
    Compiler(String, std::time::Instant),
}

/// A compiled program, or a compilation in progress that later callers wait for.
pub(crate) type Slot = Arc<OnceCell<Arc<Program>>>;

/// The right to run one compilation.
type Permit = Arc<Option<OwnedSemaphorePermit>>;

impl EngineState {
    /// Implements [`Engine::prepare`](crate::Engine::prepare).
    pub(crate) async fn prepare(self: &Arc<Self>, image: &Image) -> Result<(), ImageError> {
        for module in image.modules() {
            self.program(module).await?;
        }
        Ok(())
    }

    /// Implements [`Engine::needs_compilation`](crate::Engine::needs_compilation).
    pub(crate) async fn needs_compilation(&self, image: &Image) -> bool {
        let is_missing = |module: &&ModuleFile| {
            module.code.is_empty() && !self.slot(&module.key).initialized() && self.known_failure(module).is_none()
        };
        let missing: Vec<[u8; 32]> = image.modules().filter(is_missing).map(|module| module.key).collect();
        if missing.is_empty() || !self.runtimes.can_compile() {
            return false;
        }
        let Some(cache) = self.cache.clone() else { return true };
        self.blocking(move || !missing.iter().all(|module| cache.contains(module))).await
    }

    /// Implements [`Engine::stop_compiling`](crate::Engine::stop_compiling).
    pub(crate) fn stop_compiling(&self) -> bool {
        let is_compiling = self.cancel_compilation.receiver_count() > 0;
        self.cancel_compilation.send_replace(());
        is_compiling
    }

    /// Implements [`Engine::compiled`](crate::Engine::compiled).
    pub(crate) fn compiled(&self) -> u64 {
        self.compiled.load(Ordering::Relaxed)
    }

    /// Removes stale code that is not in use from the cache, and returns the bytes freed.
    pub(crate) fn remove_code(&self, stale: StaleCode) -> u64 {
        let used = self.programs().iter().filter(|(_, slot)| is_used(slot)).map(|(key, _)| *key).collect();
        let freed = self.cache.as_ref().map_or(0, |cache| cache.clear(&used, stale));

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

    /// Returns the program for a module, if it is loaded.
    pub(crate) fn loaded(&self, module: &ModuleFile) -> Option<Arc<Program>> {
        self.programs().get(&module.translation.unwrap_or(module.key))?.get().cloned()
    }

    fn programs(&self) -> MutexGuard<'_, HashMap<[u8; 32], Slot>> {
        self.programs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the compiled program for a module. Concurrent callers share one compilation.
    pub(crate) async fn program(self: &Arc<Self>, module: &ModuleFile) -> Result<Arc<Program>, ImageError> {
        // Images with the same module share its program, unless they differ in its translation.
        let slot = self.slot(&module.translation.unwrap_or(module.key));
        let program = slot.get_or_try_init(|| Box::pin(self.build(module))).await?;
        Ok(program.clone())
    }

    async fn build(self: &Arc<Self>, module: &ModuleFile) -> Result<Arc<Program>, ImageError> {
        module.check_interfaces()?;

        let (inner, file) = (self.clone(), module.clone());
        let load = move || Program::load(&inner.runtimes, inner.cache.as_deref(), &file);
        if let Some(loaded) = self.blocking(load).await {
            return loaded;
        }
        if let Some(error) = self.known_failure(module) {
            return Err(error);
        }
        // The semaphore is never closed.
        let permit = Arc::new(self.compilers.clone().acquire_owned().await.ok());
        let read = || {
            let file = module.clone();
            self.blocking(move || file.compiler_input())
        };
        let binary = read().await?;
        self.check_imports(module, &binary, &permit).await?;
        self.compiled.fetch_add(1, Ordering::Relaxed);
        let mut code = self.compile(self.code, module, binary, &permit).await;
        // Husk's fuel counter makes the code larger, so a module near a limit of the compiler may fit only without it.
        if let (Err(ImageError::TooCostly { .. }), Some(fallback)) = (&code, self.code.fallback()) {
            code = self.compile(fallback, module, read().await?, &permit).await;
        }
        let code = code.inspect_err(|error| self.remember_failure(module, error))?;
        let (inner, module) = (self.clone(), module.clone());
        self.blocking(move || {
            let program = Program::from_code(&inner.runtimes, inner.cache.as_deref(), &code, &module);
            drop((code, permit));
            husk_util::internal::trim_heap();
            program
        })
        .await
    }

    /// Fails if a large module has an import that the node lacks, which would otherwise show only after compilation.
    async fn check_imports(
        self: &Arc<Self>,
        module: &ModuleFile,
        binary: &[u8],
        permit: &Permit,
    ) -> Result<(), ImageError> {
        let imports = (binary.len() >= CHECK_IMPORTS_FROM).then(|| imports_only(binary));
        let Some(imports) = imports.flatten() else { return Ok(()) };
        let code = match self.compile(self.code, module, imports, permit).await {
            Ok(code) => code,
            Err(error @ (ImageError::Compiler { .. } | ImageError::Shortage { .. })) => {
                self.remember_failure(module, &error);
                return Err(error);
            }
            // Compiling the whole module reports any other error.
            Err(_) => return Ok(()),
        };
        let (inner, module) = (self.clone(), module.clone());
        self.blocking(move || Program::check_imports(&inner.runtimes, &code, &module)).await
    }

    /// Compiles a binary, in a worker process if the engine has a compiler. Errors name `module`.
    async fn compile(
        &self,
        config: CodeConfig,
        module: &ModuleFile,
        binary: Vec<u8>,
        permit: &Permit,
    ) -> Result<Vec<u8>, ImageError> {
        let (file, permit) = (module.clone(), permit.clone());
        let Some(compiler) = &self.compiler else {
            // The thread keeps the permit until compilation ends, even if the caller is cancelled.
            return self.blocking(move || (compile_here(config, &file, &binary), permit)).await.0;
        };
        let mut stop = self.cancel_compilation.subscribe();
        let output = tokio::select! {
            compiled = compiler.compile(&config, module, binary) => compiled?,
            _ = stop.changed() => return Err(ImageError::Compiler { path: file.path, detail: COMPILE_CANCELLED.into() }),
        };
        self.blocking(move || output.read(&file)).await
    }

    /// Returns the remembered error for a module, if any. A module that exceeded a limit is not retried, and one that
    /// hit a compiler failure is retried after a delay.
    fn known_failure(&self, module: &ModuleFile) -> Option<ImageError> {
        let path = module.path.clone();
        match self.failures().get(&module.key)? {
            Failure::TooCostly(limit) => Some(ImageError::TooCostly { path, most: limit.clone() }),
            Failure::Compiler(detail, since) if since.elapsed() < RETRY_DELAY => {
                Some(ImageError::Compiler { path, detail: detail.clone() })
            }
            Failure::Compiler(..) => None,
        }
    }

    fn remember_failure(&self, module: &ModuleFile, error: &ImageError) {
        let failure = match error {
            ImageError::TooCostly { most, .. } => Failure::TooCostly(most.clone()),
            ImageError::Compiler { detail, .. } => Failure::Compiler(detail.clone(), std::time::Instant::now()),
            _ => return,
        };
        let mut failures = self.failures();
        if failures.len() >= MAX_IDLE_PROGRAMS {
            failures.clear();
        }
        failures.insert(module.key, failure);
    }

    fn failures(&self) -> MutexGuard<'_, HashMap<[u8; 32], Failure>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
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

/// Compiles a binary in this process.
#[cfg(feature = "compile")]
fn compile_here(config: CodeConfig, module: &ModuleFile, binary: &[u8]) -> Result<Vec<u8>, ImageError> {
    husk_compiler::compile_for_this_node(config, binary)
        .map_err(|error| crate::code::compiler::compile_error(module, &error))
}

#[cfg(not(feature = "compile"))]
fn compile_here(_: CodeConfig, module: &ModuleFile, _: &[u8]) -> Result<Vec<u8>, ImageError> {
    Err(ImageError::NoCode { path: module.path.clone() })
}
