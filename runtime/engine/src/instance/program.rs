//! A compiled module, linked against what the node provides and ready to be instantiated any number of times.

use std::path::Path;
use std::sync::Arc;

use husk_compiler::preopens::Usage;
use husk_util::Shortage;
use wasmtime::Store;
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;
use wasmtime_wasi::p2::bindings::CommandPre;

use crate::code::cache::Cache;
use crate::code::image::{ImageError, ModuleFile, NO_RUN, NO_START};
use crate::code::load::Code;
use crate::code::runtimes::{Runtime, Runtimes};
use crate::code::working_dir::Support;
use crate::host::guest::Guest;
use crate::host::lifecycle;
use crate::host::linker::{component_linker, core_linker, is_provided};
use crate::instance::backtrace::DebugInfo;
use crate::instance::portable;
use crate::instance::server::Handler;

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
    /// Whether it imports the function that reports readiness.
    pub(crate) reports_readiness: bool,
    /// Whether it imports a function that sets the times of an open file or directory.
    pub(crate) sets_descriptor_times: bool,
    /// The initial size of its memory, in bytes.
    pub(crate) initial_memory: u64,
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
    /// A core module that also runs on microcontrollers.
    Portable(wasmtime::InstancePre<Guest>),
    /// A component with `wasi:cli/run`.
    Component(CommandPre<Guest>),
    /// A component with `wasi:cli/run` of WASI 0.3.
    #[cfg(feature = "wasi-p3-runtime")]
    P3(wasmtime_wasi::p3::bindings::CommandPre<Guest>),
}

impl Program {
    /// Loads a module's code from the cache or from its image, and links it. Returns `None` if there is no usable code
    /// and the module should be compiled.
    pub(crate) fn load(
        runtimes: &Runtimes<Guest>,
        cache: Option<&Cache>,
        file: &ModuleFile,
    ) -> Option<Result<Arc<Self>, ImageError>> {
        let from_cache = || cache.and_then(|cache| Code::load(runtimes, cache, file)).map(Ok);
        let code = match file.translation {
            None => from_cache().or_else(|| Code::from_image(runtimes, file))?,
            // The cache has only bytecode, which is far slower.
            Some(_) => match Code::from_image(runtimes, file) {
                Some(Ok(code)) => Ok(code),
                unusable => from_cache().or(unusable)?,
            },
        };

        Some(code.and_then(|(code, runtime)| {
            code.create_memory_images().map_err(|error| compiler_error(&error, file))?;
            Self::link(code, runtime, file).map(Arc::new)
        }))
    }

    /// Fails if code that this node's compiler has produced has an import that the linkers do not provide.
    pub(crate) fn check_imports(runtimes: &Runtimes<Guest>, code: &[u8], file: &ModuleFile) -> Result<(), ImageError> {
        match runtimes.load(|engine| Code::read(engine, code)).map(|(code, runtime)| Self::link(code, runtime, file)) {
            Ok(Err(error @ (ImageError::UnknownImport { .. } | ImageError::WrongImport { .. }))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Links code that this node's compiler has produced. `cached` is its file in the cache.
    pub(crate) fn from_code(
        runtimes: &Runtimes<Guest>,
        cached: Option<&Path>,
        code: &[u8],
        file: &ModuleFile,
    ) -> Result<Arc<Self>, ImageError> {
        // Map the cached file so that the code can be paged out. Another process may have evicted it.
        let cached = cached.and_then(|cached| runtimes.load(|engine| Code::open(engine, cached)).ok());
        let code = cached.map_or_else(|| runtimes.load(|engine| Code::read(engine, code)), Ok);
        let (code, runtime) = code.map_err(|error| compiler_error(&error, file))?;
        code.create_memory_images().map_err(|error| compiler_error(&error, file))?;
        Self::link(code, runtime, file).map(Arc::new)
    }

    /// Returns the engine for the program's stores.
    pub(crate) fn engine(&self) -> &wasmtime::Engine {
        &self.engine
    }

    /// Returns whether the program can run as a command.
    pub(crate) fn is_command(&self) -> bool {
        self.entry.is_some()
    }

    /// Returns the exported function that runs a command, if the program is a guest for microcontrollers.
    pub(crate) fn portable_function<'a>(&self, argv: &'a [String]) -> Option<&'a str> {
        let Some(Entry::Portable(pre)) = &self.entry else { return None };
        Some(argv.first().filter(|name| portable::has_command(pre.module(), name)).map_or(portable::START, |name| name))
    }

    /// Returns the core module, unless the program is a component.
    pub(crate) fn module(&self) -> Option<&wasmtime::Module> {
        match &self.entry {
            Some(Entry::Core(pre) | Entry::Portable(pre)) => Some(pre.module()),
            _ => None,
        }
    }

    /// Instantiates the module in a store and runs it to completion. Returns its exit code.
    ///
    /// The future lasts as long as the instance, so its short steps and its rare ones are boxed.
    pub(crate) async fn run(&self, store: &mut Store<Guest>) -> wasmtime::Result<i32> {
        match self.entry.as_ref().ok_or_else(|| wasmtime::Error::msg("the component is not a command"))? {
            Entry::Core(pre) => {
                let instance = Box::pin(pre.instantiate_async(&mut *store)).await?;
                let start = instance.get_typed_func::<(), ()>(&mut *store, "_start")?;
                start.call_async(store, ()).await?;
                Ok(0)
            }
            Entry::Portable(pre) => {
                let instance = Box::pin(pre.instantiate_async(&mut *store)).await?;
                Box::pin(portable::run(instance, store)).await
            }
            Entry::Component(pre) => {
                let command = Box::pin(pre.instantiate_async(&mut *store)).await?;
                let result = command.wasi_cli_run().call_run(store).await?;
                Ok(i32::from(result.is_err()))
            }
            #[cfg(feature = "wasi-p3-runtime")]
            Entry::P3(pre) => {
                let command = Box::pin(pre.instantiate_async(&mut *store)).await?;
                let running = store.run_concurrent(async |accessor| command.wasi_cli_run().call_run(accessor).await);
                let result = Box::pin(running).await??;
                Ok(i32::from(result.is_err()))
            }
        }
    }
}

impl Program {
    /// Resolves the imports of loaded code, and finds its entry points.
    fn link(code: Code, runtime: &Runtime<Guest>, file: &ModuleFile) -> Result<Self, ImageError> {
        let initial_memory = code.initial_memory();
        match code {
            Code::Core(module) => {
                let handles_signals = lifecycle::module_handles_signals(&module);
                let linker = runtime.core_linker(core_linker).map_err(|error| compiler_error(&error, file))?;
                let pre = linker.instantiate_pre(&module).map_err(|error| core_import_error(&error, file))?;
                if !portable::has_command(&module, portable::START) {
                    return Err(ImageError::NoEntry { path: file.path.clone(), wanted: NO_START });
                }
                let working_dir = Support::from_module(&module);
                Ok(Self {
                    engine: module.engine().clone(),
                    entry: Some(if portable::is_portable(&module) { Entry::Portable(pre) } else { Entry::Core(pre) }),
                    handler: None,
                    sets_descriptor_times: module.imports().any(|import| import.name() == "fd_filestat_set_times"),
                    handles_signals,
                    reports_readiness: lifecycle::module_reports_readiness(&module),
                    initial_memory,
                    working_dir,
                    preopens: Usage::from_exports(module.exports().map(|export| export.name())),
                    debug_info: DebugInfo::new(file),
                })
            }
            Code::Component(component, mapped) => {
                let engine = component.engine();
                let linker =
                    runtime.component_linker(component_linker).map_err(|error| compiler_error(&error, file))?;
                // The instance pool cannot load code with concurrent calls.
                let mapped = mapped.filter(|_| !engine.get_concurrency_support());
                let handles_signals = lifecycle::component_handles_signals(&component, engine);
                let names: Vec<String> =
                    component.component_type().imports(engine).map(|(name, _)| name.to_string()).collect();
                let pre =
                    linker.instantiate_pre(&component).map_err(|error| component_import_error(&error, &names, file))?;
                let (handler, entry) =
                    (Handler::new(&pre, mapped), CommandPre::new(pre.clone()).ok().map(Entry::Component));
                #[cfg(feature = "wasi-p3-runtime")]
                let entry = wasmtime_wasi::p3::bindings::CommandPre::new(pre).ok().map(Entry::P3).or(entry);
                if handler.is_none() && entry.is_none() {
                    return Err(ImageError::NoEntry { path: file.path.clone(), wanted: NO_RUN });
                }
                Ok(Self {
                    engine: engine.clone(),
                    entry,
                    handler,
                    handles_signals,
                    reports_readiness: names.iter().any(|name| name.starts_with(lifecycle::HEALTH_INTERFACE)),
                    sets_descriptor_times: imports_function(&component, "[method]descriptor.set-times"),
                    initial_memory,
                    working_dir: Support::from_component(&component, engine),
                    preopens: Usage::from_exports(component.component_type().exports(engine).map(|(name, _)| name)),
                    debug_info: DebugInfo::new(file),
                })
            }
        }
    }
}

/// Returns whether a component imports a function with this name from any interface.
fn imports_function(component: &Component, name: &str) -> bool {
    let engine = component.engine();
    component.component_type().imports(engine).any(|(_, import)| match import.ty {
        ComponentItem::ComponentInstance(interface) => interface.get_export(engine, name).is_some(),
        _ => false,
    })
}

fn compiler_error(error: &wasmtime::Error, file: &ModuleFile) -> ImageError {
    ImageError::not_compiled(file, error.chain().find_map(Shortage::from_cause), format!("{error:#}"))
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

/// Returns the first text in backticks.
fn quoted(text: &str) -> Option<String> {
    text.split('`').nth(1).map(String::from)
}
