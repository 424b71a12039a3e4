//! Compiles a node's modules with the compiler of another system, before that system boots.
//!
//! The code goes into the node's cache under the other compiler's key. The running agent ignores it and keeps its own.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use husk_compiler::CodeConfig;

use crate::code::cache::Cache;
use crate::code::compiler::Compiler;
use crate::code::image::{Image, ImageError, ModuleFile};
use crate::engine::EngineConfig;

/// The compiler of another system, and the cache that it shares with the running one.
#[derive(Debug)]
pub struct AheadCompiler {
    compiler: Compiler,
    code: CodeConfig,
    running: Cache,
    other: Cache,
}

/// A module that the running system can start without compiling it, and the other system cannot.
#[derive(Clone, Debug)]
pub struct PendingModule(ModuleFile);

impl PartialEq for PendingModule {
    fn eq(&self, other: &Self) -> bool {
        self.0.key == other.0.key
    }
}

impl PendingModule {
    /// Returns the SHA-256 of the module.
    pub fn digest(&self) -> [u8; 32] {
        self.0.digest
    }
}

impl AheadCompiler {
    /// Starts the other system's compiler to learn its cache key. `settings` are those of the running engine.
    pub async fn new(compiler: Compiler, cache_dir: &Path, settings: &EngineConfig) -> io::Result<Self> {
        let code = settings.code();
        // Only the agent knows which code is in use, so it enforces the size limit.
        let open = |key: String| Cache::open(cache_dir, u64::MAX, key).map_err(io::Error::other);

        let running = open(code.cache_key())?;
        let other = open(compiler.cache_key(code).await?)?;
        Ok(Self { compiler, code, running, other })
    }

    /// Returns the paths of the modules that the running system has compiled. The files may have changed since.
    pub fn compiled_files(&self) -> BTreeSet<PathBuf> {
        self.running.sources()
    }

    /// Returns the modules of an image that remain to be compiled.
    pub fn pending(&self, image: &Image) -> Vec<PendingModule> {
        let can_start = |module: &&ModuleFile| !module.code.is_empty() || self.running.contains(&module.key);
        let lacks_code = |module: &&ModuleFile| self.other.load(&module.key).is_none();
        image.modules().filter(can_start).filter(lacks_code).cloned().map(PendingModule).collect()
    }

    /// Compiles a module. Dropping the future kills the compiler.
    pub async fn compile(&self, module: &PendingModule) -> Result<Vec<u8>, ImageError> {
        let module = &module.0;
        let mut output = self.compiler.compile(&self.code, module, module.compiler_input()?, &|_| ()).await;
        if let (Err(ImageError::TooCostly { .. }), Some(fallback)) = (&output, self.code.fallback()) {
            output = self.compiler.compile(&fallback, module, module.compiler_input()?, &|_| ()).await;
        }
        output?.read(module)
    }

    /// Stores the result of [`compile`](Self::compile) where the other system finds it.
    pub fn store(&self, module: &PendingModule, code: &[u8]) -> io::Result<()> {
        let path = self.other.store(&module.0.key, code)?;
        Cache::record_source(&path, &module.0.path);
        self.other.prune(Some(&path), &|| None);
        Ok(())
    }
}
