//! Loads native code from the cache, from an image, or from the compiler's output.

use std::fs::File;
use std::path::{Path, PathBuf};

use husk_util::is_noexec;
use wasmtime::component::Component;
use wasmtime::{Module, Precompiled};

use super::cache::{Cache, check_precompiled};
use super::image::{ImageError, ModuleFile, PrecompiledCode, missing_p3};
use super::runtimes::{Runtime, Runtimes};
use super::translated::{is_translated_code, runs_translated_code};

/// Stores code in the cache and returns its path. A failure is only logged, and the module is compiled again when next
/// needed.
pub(crate) fn store_in_cache(cache: &Cache, file: &ModuleFile, code: &[u8]) -> Option<PathBuf> {
    let cached = cache.store(&file.key, code).inspect(|cached| Cache::record_source(cached, &file.path));
    cached.inspect_err(|error| tracing::warn!("{}: cannot cache compiled code: {error}", file.path.display())).ok()
}

/// Maps a component again, for another engine. `mapped` must be the path that its [`Code::Component`] has.
#[cfg(feature = "network")]
pub(crate) fn open_component(engine: &wasmtime::Engine, mapped: &Path) -> wasmtime::Result<Component> {
    match Code::open(engine, mapped)? {
        Code::Component(component, _) => Ok(component),
        Code::Core(_) => Err(wasmtime::Error::msg("not a component")),
    }
}

/// Native code that is loaded into an engine.
pub(crate) enum Code {
    Core(Module),
    /// A component, with the file from which it is mapped.
    Component(Component, Option<PathBuf>),
}

impl Code {
    pub(crate) fn load<'a, G>(
        runtimes: &'a Runtimes<G>,
        cache: &Cache,
        file: &ModuleFile,
    ) -> Option<(Self, &'a Runtime<G>)> {
        let cached = cache.load(&file.key)?;
        Cache::record_source(&cached, &file.path);
        let code = runtimes.load(|engine| Self::open(engine, &cached));
        code.inspect_err(|error| {
            tracing::warn!("{}: cached code is unusable ({error:#}); recompiling", file.path.display());
            cache.remove(&file.key);
        })
        .ok()
    }

    /// Loads the image's precompiled code. Returns `None` if there is no usable code and the node can compile the
    /// module.
    pub(crate) fn from_image<'a, G>(
        runtimes: &'a Runtimes<G>,
        file: &ModuleFile,
    ) -> Option<Result<(Self, &'a Runtime<G>), ImageError>> {
        let path = file.path.clone();
        let Some((preferred, others)) = file.code.split_first() else {
            return if runtimes.can_compile() { None } else { Some(Err(ImageError::NoCode { path })) };
        };
        let open = |code: &PrecompiledCode| {
            check_precompiled(code)?;
            runtimes.load(|engine| Self::open(engine, &code.path))
        };
        match open(preferred).or_else(|error| others.iter().find_map(|code| open(code).ok()).ok_or(error)) {
            Ok(code) => Some(Ok(code)),
            Err(error) if runtimes.can_compile() => {
                tracing::warn!("{}: precompiled code is unusable ({error:#}); compiling the module", path.display());
                None
            }
            Err(error) => Some(Self::from_other_counter(runtimes, file).ok_or_else(|| {
                // A component can make asynchronous calls without naming an interface of WASI 0.3.
                let detail = error.root_cause().to_string();
                match missing_p3().filter(|_| detail.contains("concurrency support")) {
                    Some(detail) => ImageError::Unsupported { path, detail },
                    None => ImageError::OtherCode { path, detail },
                }
            })),
        }
    }

    /// Loads precompiled code for the fuel counter that the node has deselected. Without a compiler, the module could not
    /// start otherwise.
    fn from_other_counter<'a, G>(runtimes: &'a Runtimes<G>, file: &ModuleFile) -> Option<(Self, &'a Runtime<G>)> {
        let mut intact = file.code.iter().filter(|code| check_precompiled(code).is_ok());
        let loaded = intact.find_map(|code| runtimes.load_as_last_resort(|engine| Self::open(engine, &code.path)))?;
        tracing::warn!(
            "{}: no usable code for `husk.fuelCounter: Wasmtime`, and this husk has no compiler; using Husk's fuel \
             counter. Build the bundle without `--fuel-counter husk` to use wasmtime's",
            file.path.display()
        );
        Some(loaded)
    }

    /// Maps code that was produced by this node's compiler or by a trusted one.
    pub(crate) fn open(engine: &wasmtime::Engine, cached: &Path) -> wasmtime::Result<Self> {
        let kind = wasmtime::Engine::detect_precompiled_file(cached)?;
        if cfg!(target_pointer_width = "32") && !runs_translated_code() {
            let is_for_armv7 = is_translated_code(File::open(cached)?)?;
            let cause = "the code is for Armv7 with pages of 4 KiB";
            wasmtime::ensure!(!is_for_armv7, "{cause}: build its bundle without --native");
        }

        // Linux does not map executable pages from such a file system.
        if is_noexec(cached) {
            return Ok(match Self::read(engine, &std::fs::read(cached)?)? {
                Self::Component(code, _) => Self::Component(code, Some(cached.into())),
                core => core,
            });
        }

        // SAFETY: the file was written by this node's compiler, or came with an image whose signature is trusted. Its
        // digest has just been verified or computed, only the agent's user can write to the directory, and the agent
        // replaces files there but never modifies them.
        unsafe {
            match kind {
                Some(Precompiled::Module) => Module::deserialize_file(engine, cached).map(Self::Core),
                Some(Precompiled::Component) => {
                    Component::deserialize_file(engine, cached).map(|code| Self::Component(code, Some(cached.into())))
                }
                None => Err(wasmtime::Error::msg("not compiled code")),
            }
        }
    }

    /// Returns the initial size of the largest memory, in bytes.
    pub(crate) fn initial_memory(&self) -> u64 {
        let required = match self {
            Self::Core(module) => Some(module.resources_required()),
            Self::Component(component, _) => component.resources_required(),
        };
        required.and_then(|required| required.max_initial_memory_size).unwrap_or(0).saturating_mul(64 << 10)
    }

    /// Creates the initial contents of the memories, which may need descriptors. If the first instance did that, a
    /// shortage would count as a failed run of its container.
    pub(crate) fn create_memory_images(&self) -> wasmtime::Result<()> {
        match self {
            Self::Core(module) => module.initialize_copy_on_write_image(),
            Self::Component(component, _) => component.initialize_copy_on_write_image(),
        }
    }

    /// Loads a copy of code that was produced by this node's compiler or by a trusted one.
    pub(crate) fn read(engine: &wasmtime::Engine, code: &[u8]) -> wasmtime::Result<Self> {
        // SAFETY: the bytes are the output of this node's compiler, or those of a file that `open` may map.
        unsafe {
            match wasmtime::Engine::detect_precompiled(code) {
                Some(Precompiled::Module) => Module::deserialize(engine, code).map(Self::Core),
                Some(Precompiled::Component) => {
                    Component::deserialize(engine, code).map(|code| Self::Component(code, None))
                }
                None => Err(wasmtime::Error::msg("not compiled code")),
            }
        }
    }
}
