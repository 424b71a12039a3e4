//! Compiles the stored modules with the compiler of the other slot, so that its system starts its pods without delay.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;

use husk_agent::Configuration;
use husk_core::eviction::Pressure;
use husk_engine::{AheadCompiler, COMPILER_PROGRAM, Image, ImageError, PendingModule};
use husk_images::{ImageStore, images_for_engine};
use husk_node::host::machine;
use husk_update::{Error, Host as _, Slot};
use tokio::runtime::{Builder, Runtime};

use super::host::{BoardHost, agent_data_dir, configuration, eviction_threshold};
use crate::journal::log;
use crate::paths::DATA;
use crate::storage::system_slot;

/// Interval at which the available memory is checked during a compilation.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Memory that must stay available above the eviction thresholds, in bytes.
const MEMORY_MARGIN: u64 = 4 << 20;

/// A compiler that is ready to start, and its tasks.
struct Work {
    runtime: Runtime,
    compiler: AheadCompiler,
    tasks: Vec<Task>,
    /// The compiler's executable, whose only path is that of this descriptor.
    _program: File,
}

/// A module to compile.
struct Task {
    module: PendingModule,
    /// Name of its image.
    image: String,
    /// Whether the image belongs to a bundle or is in use.
    is_needed: bool,
}

/// Compiles each module that has code for the running system and none for `engine`, the engine of the system in `slot`.
///
/// Fails only if a needed module cannot be compiled. A fault of the running system, such as a damaged store, must not
/// keep out the update that may repair it. The new system then compiles during its trial.
pub(super) fn compile_ahead(slot: Slot, engine: &str, progress: &dyn Fn(String)) -> Result<(), Error> {
    let configuration = configuration();
    let work = match prepare(slot, engine, &configuration) {
        Ok(Some(work)) => work,
        Ok(None) => return Ok(()),
        Err(error) => {
            log(format_args!("update: {error}; the new system will compile the modules"));
            return Ok(());
        }
    };

    for (index, task) in work.tasks.iter().enumerate() {
        progress(format!("compiling module {} of {}, of {}", index + 1, work.tasks.len(), task.image));
        match work.runtime.block_on(compile(&work.compiler, &configuration, task)) {
            Err(error) if !task.is_needed => log(format_args!("update: {error}")),
            result => result?,
        }
    }
    Ok(())
}

/// Opens the compiler in `slot` and lists its tasks. Returns `None` if that system has no separate compiler.
fn prepare(slot: Slot, engine: &str, configuration: &Configuration) -> Result<Option<Work>, Error> {
    let opened = system_slot::open_file(slot, COMPILER_PROGRAM)
        .map_err(Error::io(format!("cannot read the compiler in slot {slot}")));
    let Some(program) = opened? else { return Ok(None) };
    let path = format!("/proc/{}/fd/{}", std::process::id(), program.as_raw_fd());

    let runtime = Builder::new_current_thread().enable_all().build().map_err(Error::io("cannot start the compiler"))?;
    let compiler = runtime.block_on(open(configuration, Path::new(&path)))?;
    let tasks = tasks(&compiler, configuration, engine)?;
    Ok(Some(Work { runtime, compiler, tasks, _program: program }))
}

/// Returns the compiler at `program` with the agent's limits and cache.
async fn open(configuration: &Configuration, program: &Path) -> Result<AheadCompiler, Error> {
    let compiler = configuration.compiler(program.to_owned(), Vec::new());
    let engine = configuration.kubelet_config(&agent_data_dir()).engine();
    let cache_dir = engine.cache_dir.clone().unwrap_or_default();

    AheadCompiler::new(compiler, &cache_dir, &engine).await.map_err(Error::io("the update's compiler"))
}

/// Lists the modules of the image store, and then those that pods have loaded from other files.
fn tasks(compiler: &AheadCompiler, configuration: &Configuration, engine: &str) -> Result<Vec<Task>, Error> {
    let store = ImageStore::of(&agent_data_dir());
    let stored = images_for_engine(&store, engine, configuration.limits().metering);
    let mut stored = stored.map_err(|error| Error::Io(error.to_string()))?;
    stored.sort_by_key(|image| !image.is_needed);

    let mut tasks: Vec<Task> = Vec::new();
    let mut add = |module: PendingModule, image: &str, is_needed: bool| {
        if !tasks.iter().any(|task| task.module == module) {
            tasks.push(Task { module, image: image.to_owned(), is_needed });
        }
    };
    for image in &stored {
        let pending = compiler.pending(&image.image).into_iter();
        for module in pending.filter(|module| !image.with_code.contains(&module.digest())) {
            add(module, &image.name, image.is_needed);
        }
    }
    for path in compiler.compiled_files().into_iter().filter(|path| !path.starts_with(store.folder())) {
        for module in Image::open(&path).iter().flat_map(|image| compiler.pending(image)) {
            // The trial decides whether a pod still needs the file.
            add(module, &path.to_string_lossy(), false);
        }
    }
    Ok(tasks)
}

async fn compile(compiler: &AheadCompiler, configuration: &Configuration, task: &Task) -> Result<(), Error> {
    const REMEDY: &str = "or include signed code for it in the update with `--bundle`";
    let image = &task.image;

    let compiled = tokio::select! {
        compiled = compiler.compile(&task.module) => compiled,
        () = memory_runs_low(configuration) => {
            return Err(Error::Io(format!("image {image}: too little memory to compile it; stop some pods, {REMEDY}")));
        }
    };
    let code = compiled.map_err(|error| match error {
        ImageError::TooCostly { most, .. } => Error::Invalid(format!(
            "image {image}: the update's compiler exceeded the limit of {most}; raise husk.compileMemory or \
             husk.compileTimeout, {REMEDY}"
        )),
        ImageError::Invalid { detail, .. } | ImageError::Unsupported { detail, .. } => {
            Error::Invalid(format!("image {image}: the update's compiler rejects it: {detail}; replace the image"))
        }
        error => Error::Io(format!("image {image}: {error}")),
    })?;

    if BoardHost.free_space() < code.len() as u64 {
        let size = code.len();
        return Err(Error::Io(format!("image {image}: no space for {size} bytes of code; free some on {DATA}")));
    }
    compiler.store(&task.module, &code).map_err(Error::io(format!("image {image}: cannot store its code")))
}

/// Returns when the agent is about to evict pods. It stops its own compilers first, but does not know of this one.
async fn memory_runs_low(configuration: &Configuration) {
    loop {
        tokio::time::sleep(MEMORY_POLL_INTERVAL).await;
        if let Some(memory) = machine::memory()
            && memory.available < eviction_threshold(configuration, Pressure::Memory, memory.capacity) + MEMORY_MARGIN
        {
            return;
        }
    }
}
