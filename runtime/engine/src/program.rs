//! A compiled module, linked against what the node provides and ready to be instantiated any number of times.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_compiler::preopens::Usage;
use wasmtime::component::Component;
use wasmtime::{Module, Precompiled, Store};
use wasmtime_wasi::p2::bindings::CommandPre;

use crate::backtrace::DebugInfo;
use crate::cache::{Cache, check_precompiled};
use crate::guest::Guest;
use crate::http::Handler;
use crate::image::{ImageError, ModuleFile, NO_RUN, NO_START, PrecompiledCode};
use crate::lifecycle;
use crate::runtimes::{Runtime, Runtimes};
use crate::working_dir::Support;

/// A compiled and linked module.
pub(crate) struct Program {
    /// The engine for which it was compiled.
    engine: wasmtime::Engine,
    /// The entry point of a command. A component that only exports the HTTP handler has none.
    entry: Option<Entry>,
    /// The HTTP handler, which takes precedence for a container's main process.
    pub(crate) handler: Option<Handler>,
    /// Whether it imports the signal functions of the lifecycle interface.
    pub(crate) handles_signals: bool,
    /// The way in which it learns its working directory.
    pub(crate) working_dir: Support,
    /// The evidence that it selects preopened directories by position.
    pub(crate) preopens: Usage,
    /// The source of the files and lines in its backtraces.
    pub(crate) debug_info: Arc<DebugInfo>,
}

enum Entry {
    /// A core module with `_start`.
    Core(wasmtime::InstancePre<Guest>),
    /// A component with `wasi:cli/run`.
    Component(CommandPre<Guest>),
    /// A component with `wasi:cli/run` of WASI 0.3.
    #[cfg(feature = "wasi-p3")]
    P3(wasmtime_wasi::p3::bindings::CommandPre<Guest>),
}

impl Program {
    /// Loads a module's code from the cache or from its image, and links it. Returns `None` if there is no usable code
    /// and the module should be compiled.
    pub(crate) fn load(
        runtimes: &Runtimes,
        cache: Option<&Cache>,
        file: &ModuleFile,
    ) -> Option<Result<Arc<Self>, ImageError>> {
        let code = match cache.and_then(|cache| Code::load(runtimes, cache, file)) {
            Some(code) => Ok(code),
            None => Code::from_image(runtimes, file)?,
        };
        Some(code.and_then(|(code, runtime)| {
            code.create_memory_images().map_err(|error| compiler_error(&error, file))?;
            code.link(runtime, file).map(Arc::new)
        }))
    }

    /// Fails if code that this node's compiler has produced has an import that the linkers do not provide.
    pub(crate) fn check_imports(runtimes: &Runtimes, code: &[u8], file: &ModuleFile) -> Result<(), ImageError> {
        match runtimes.load(|engine| Code::read(engine, code)).map(|(code, runtime)| code.link(runtime, file)) {
            Ok(Err(error @ (ImageError::UnknownImport { .. } | ImageError::WrongImport { .. }))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Caches and links code that this node's compiler has produced.
    pub(crate) fn from_code(
        runtimes: &Runtimes,
        cache: Option<&Cache>,
        code: &[u8],
        file: &ModuleFile,
    ) -> Result<Arc<Self>, ImageError> {
        // Map the cached file so that the code can be paged out. Fall back to the bytes in memory, because a concurrent
        // store may have evicted the file.
        let cached = cache
            .and_then(|cache| store_in_cache(cache, file, code))
            .and_then(|cached| runtimes.load(|engine| Code::open(engine, &cached)).ok());
        let code = cached.map_or_else(|| runtimes.load(|engine| Code::read(engine, code)), Ok);
        let (code, runtime) = code.map_err(|error| compiler_error(&error, file))?;
        code.create_memory_images().map_err(|error| compiler_error(&error, file))?;
        code.link(runtime, file).map(Arc::new)
    }

    /// Returns the engine for the program's stores.
    pub(crate) fn engine(&self) -> &wasmtime::Engine {
        &self.engine
    }

    /// Returns whether the program can run as a command.
    pub(crate) fn is_command(&self) -> bool {
        self.entry.is_some()
    }

    /// Instantiates the module in a store and runs it to completion. Returns its exit code.
    pub(crate) async fn run(&self, store: &mut Store<Guest>) -> wasmtime::Result<i32> {
        match self.entry.as_ref().ok_or_else(|| wasmtime::Error::msg("the component is not a command"))? {
            Entry::Core(pre) => {
                let instance = pre.instantiate_async(&mut *store).await?;
                let start = instance.get_typed_func::<(), ()>(&mut *store, "_start")?;
                start.call_async(store, ()).await?;
                Ok(0)
            }
            Entry::Component(pre) => {
                let command = pre.instantiate_async(&mut *store).await?;
                let result = command.wasi_cli_run().call_run(store).await?;
                Ok(i32::from(result.is_err()))
            }
            #[cfg(feature = "wasi-p3")]
            Entry::P3(pre) => crate::p3::run(pre, store).await,
        }
    }
}

/// Stores code in the cache and returns its path. A failure is only logged, and the module is compiled again when next
/// needed.
fn store_in_cache(cache: &Cache, file: &ModuleFile, code: &[u8]) -> Option<PathBuf> {
    let cached = cache.store(&file.key, code).inspect(|cached| Cache::record_source(cached, &file.path));
    cached.inspect_err(|error| tracing::warn!("{}: cannot cache compiled code: {error}", file.path.display())).ok()
}

/// Maps a component again, for another engine. `mapped` must be the path that [`Handler::new`] has received.
#[cfg(feature = "network")]
pub(crate) fn open_component(engine: &wasmtime::Engine, mapped: &Path) -> wasmtime::Result<Component> {
    match Code::open(engine, mapped)? {
        Code::Component(component, _) => Ok(component),
        Code::Core(_) => Err(wasmtime::Error::msg("not a component")),
    }
}

enum Code {
    Core(Module),
    /// A component, with the file from which it is mapped.
    Component(Component, Option<PathBuf>),
}

impl Code {
    fn load<'a>(runtimes: &'a Runtimes, cache: &Cache, file: &ModuleFile) -> Option<(Self, &'a Runtime)> {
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
    fn from_image<'a>(runtimes: &'a Runtimes, file: &ModuleFile) -> Option<Result<(Self, &'a Runtime), ImageError>> {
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
            Err(error) => Some(
                Self::from_other_counter(runtimes, file)
                    .ok_or_else(|| ImageError::OtherCode { path, detail: error.root_cause().to_string() }),
            ),
        }
    }

    /// Loads precompiled code for the fuel counter that the node has deselected. Without a compiler, the module could not
    /// start otherwise.
    fn from_other_counter<'a>(runtimes: &'a Runtimes, file: &ModuleFile) -> Option<(Self, &'a Runtime)> {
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
    fn open(engine: &wasmtime::Engine, cached: &Path) -> wasmtime::Result<Self> {
        let kind = wasmtime::Engine::detect_precompiled_file(cached)?;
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

    /// Creates the initial contents of the memories, which may need descriptors. If the first instance did that, a
    /// shortage would count as a failed run of its container.
    fn create_memory_images(&self) -> wasmtime::Result<()> {
        match self {
            Self::Core(module) => module.initialize_copy_on_write_image(),
            Self::Component(component, _) => component.initialize_copy_on_write_image(),
        }
    }

    /// Loads code that this node's compiler has just produced.
    fn read(engine: &wasmtime::Engine, code: &[u8]) -> wasmtime::Result<Self> {
        // SAFETY: the bytes are the output of this node's compiler.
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

    fn link(self, runtime: &Runtime, file: &ModuleFile) -> Result<Program, ImageError> {
        match self {
            Self::Core(module) => {
                let handles_signals = lifecycle::module_handles_signals(&module);
                let linker = runtime.core_linker().map_err(|error| compiler_error(&error, file))?;
                let pre = linker.instantiate_pre(&module).map_err(|error| core_import_error(&error, file))?;
                let start = module.get_export("_start").and_then(|export| export.func().cloned());
                if start.is_none_or(|start| start.params().len() + start.results().len() > 0) {
                    return Err(ImageError::NoEntry { path: file.path.clone(), wanted: NO_START });
                }
                let working_dir = Support::from_module(&module);
                Ok(Program {
                    engine: module.engine().clone(),
                    entry: Some(Entry::Core(pre)),
                    handler: None,
                    handles_signals,
                    working_dir,
                    preopens: Usage::from_exports(module.exports().map(|export| export.name())),
                    debug_info: DebugInfo::new(file),
                })
            }
            Self::Component(component, mapped) => {
                let engine = component.engine();
                let linker = runtime.component_linker().map_err(|error| compiler_error(&error, file))?;
                // The instance pool cannot load code with concurrent calls.
                let mapped = mapped.filter(|_| !engine.get_concurrency_support());
                let handles_signals = lifecycle::component_handles_signals(&component, engine);
                let names: Vec<String> =
                    component.component_type().imports(engine).map(|(name, _)| name.to_string()).collect();
                let pre =
                    linker.instantiate_pre(&component).map_err(|error| component_import_error(&error, &names, file))?;
                let (handler, entry) =
                    (Handler::new(&pre, mapped), CommandPre::new(pre.clone()).ok().map(Entry::Component));
                #[cfg(feature = "wasi-p3")]
                let entry = wasmtime_wasi::p3::bindings::CommandPre::new(pre).ok().map(Entry::P3).or(entry);
                if handler.is_none() && entry.is_none() {
                    return Err(ImageError::NoEntry { path: file.path.clone(), wanted: NO_RUN });
                }
                Ok(Program {
                    engine: engine.clone(),
                    entry,
                    handler,
                    handles_signals,
                    working_dir: Support::from_component(&component, engine),
                    preopens: Usage::from_exports(component.component_type().exports(engine).map(|(name, _)| name)),
                    debug_info: DebugInfo::new(file),
                })
            }
        }
    }
}

fn compiler_error(error: &wasmtime::Error, file: &ModuleFile) -> ImageError {
    ImageError::Compiler { path: file.path.clone(), detail: format!("{error:#}") }
}

fn core_import_error(error: &wasmtime::Error, file: &ModuleFile) -> ImageError {
    let path = file.path.clone();
    match error.downcast_ref::<wasmtime::UnknownImportError>() {
        Some(unknown) => {
            ImageError::UnknownImport { path, import: format!("{}::{}", unknown.module(), unknown.name()) }
        }
        None => {
            let import = quoted(&error.to_string()).unwrap_or_else(|| "something".into());
            ImageError::WrongImport { path, import, detail: error.root_cause().to_string() }
        }
    }
}

/// Converts a link error. wasmtime names the import only in its message, so the message is searched for the component's
/// import names.
fn component_import_error(error: &wasmtime::Error, names: &[String], file: &ModuleFile) -> ImageError {
    let message = error.to_string();
    let path = file.path.clone();
    let import = names
        .iter()
        .find(|name| message.contains(&format!("`{name}`")))
        .cloned()
        .or_else(|| quoted(&message))
        .unwrap_or_else(|| "something".into());
    let detail = format!("{:#}", error);
    if !is_provided(&import) {
        return ImageError::UnknownImport { path, import };
    }
    ImageError::WrongImport { path, import, detail }
}

/// Returns whether the linker has an interface of this name, regardless of its types.
fn is_provided(import: &str) -> bool {
    const PACKAGES: &[&str] = &["cli", "clocks", "filesystem", "io", "random", "sockets"];
    if crate::config_store::NAMES.contains(&import) || crate::logging::NAMES.contains(&import) {
        return true;
    }

    let Some((name, version)) = import.split_once('@') else { return false };
    let is_p3 = cfg!(feature = "wasi-p3") && version.starts_with("0.3.") && !version.contains('-');
    match name.split_once('/').map(|(package, _)| package).and_then(|package| package.split_once(':')) {
        Some(("wasi", "http")) => cfg!(feature = "network") && (version.starts_with("0.2.") || is_p3),
        Some(("wasi", package)) => PACKAGES.contains(&package) && (version.starts_with("0.2.") || is_p3),
        Some(("husk", "lifecycle" | "devices")) => version.starts_with("0.1."),
        _ => false,
    }
}

/// Returns the first text in backticks.
fn quoted(text: &str) -> Option<String> {
    text.split('`').nth(1).map(String::from)
}
