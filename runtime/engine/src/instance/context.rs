//! State shared by the instances of a container, and the code that creates and runs an instance.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};

use husk_compiler::Preemption;
use husk_core::io::Outcome;
use husk_util::Shortage;
use tokio::sync::{Semaphore, watch};

use crate::code::image::{ModuleFile, Search, literals};
use crate::host::buffers::Buffers;
use crate::host::dialer::Dialer;
use crate::host::fs::preopens::Layout;
use crate::host::fs::{Directories, Files, Namespace, Streams};
use crate::host::guest::{ENTRY_KINDS, Guest, Portable, State, StateView as _};
use crate::host::http::{self, Outbound};
use crate::host::lifecycle::Readiness;
use crate::host::mailbox::Mailbox;
use crate::host::net::{Interface, ServerConfig};
use crate::host::peripherals::Claims;
use crate::host::signal::{self, Pending};
use crate::host::stdio::output::ContainerOutput;
use crate::host::stdio::{Sink as _, Stdio};
use crate::host::wasi::{self, WasiConfig};
use crate::instance::backtrace::DebugInfo;
use crate::instance::call_hook::HostCallHook;
use crate::instance::config::ContainerConfig;
use crate::instance::debugging::{ContainerProfile, Sampler};
use crate::instance::engine_state::EngineState;
use crate::instance::hang::StopCause;
use crate::instance::outcome::{Ended, Stopped};
use crate::instance::program::Program;
use crate::instance::sizing::Sizing;
use crate::instance::start_error::StartError;
use crate::instance::toolbox::{Searches, ToolboxSource};
use crate::limits::account::Account;
use crate::limits::file_threads::FileThreads;
use crate::limits::first_slice::FirstSlice;
use crate::limits::fuel::{FuelAccount, FuelTally};
use crate::limits::handles::Lease;
use crate::limits::interrupt;
use crate::limits::memory::MemoryLimiter;
use crate::limits::quota::{Quota, Quotas};
use crate::limits::scheduler::SchedEntity;
use crate::spec::conventions::{Conventions, PreopenOrder, Warnings};
use crate::spec::owner::Owner;

/// State shared by all instances of a container: the main process and exec processes.
#[derive(Debug)]
pub(crate) struct ExecContext {
    pub(crate) engine: Arc<EngineState>,
    /// The configuration, without the parts that the other fields have taken over.
    pub(crate) config: ContainerConfig,
    /// The environment, except for a final `HOSTNAME` and `PWD`, which stay in `config`.
    pub(crate) shared_env: Arc<Vec<(String, String)>>,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) conventions: Conventions,
    pub(crate) warnings: Warnings,
    pub(crate) searches: Searches,
    /// The source of the commands that the image lacks.
    pub(crate) toolbox: OnceLock<Arc<dyn ToolboxSource>>,
    pub(crate) interface: Arc<Interface>,
    pub(crate) outbound: Outbound,
    #[cfg_attr(not(feature = "network"), expect(dead_code))]
    pub(crate) server: ServerConfig,
    pub(crate) memory: Arc<Account>,
    pub(crate) sched_entity: Arc<SchedEntity>,
    pub(crate) devices: Arc<Claims>,
    pub(crate) quotas: Vec<Arc<Quota>>,
    /// The pod's threads, with the agent's credentials.
    pub(crate) file_threads: FileThreads,
    /// The container's user, unless it is the agent's.
    pub(crate) owner: Option<Arc<Owner>>,
    /// Whether the main process has ended. `ended` follows when its files are closed.
    pub(crate) has_exited: AtomicBool,
    pub(crate) first_slice: Arc<FirstSlice>,
    pub(crate) ended: watch::Sender<Option<Ended>>,
    pub(crate) termination_message: OnceLock<Vec<u8>>,
    /// Fuel consumed by all instances.
    pub(crate) fuel: Arc<FuelTally>,
    /// Set if the engine debugs its guests.
    pub(crate) sizing: Option<Box<Sizing>>,
    /// Set when the node sends the stop signal.
    pub(crate) stop_cause: OnceLock<StopCause>,
    /// Permits that limit concurrent exec sessions.
    pub(crate) execs: Arc<Semaphore>,
    /// The stdout and stderr of the main process.
    pub(crate) outputs: [Arc<ContainerOutput>; 2],
    /// Sequence number of the log line at which the backtrace of the main process starts.
    pub(crate) backtrace_start: OnceLock<u64>,
    /// Set if the container is being profiled.
    pub(crate) profile: OnceLock<Arc<ContainerProfile>>,
    pub(crate) mailbox: Option<Mailbox>,
    /// Number of earlier instances of the container in its pod.
    pub(crate) attempt: u32,
    /// The program of the main process, while that runs.
    pub(crate) main: OnceLock<Weak<Program>>,
}

/// The purpose of an instance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Main,
    Exec,
}

/// Per-instance settings.
pub(crate) struct GuestParts<'a> {
    pub(crate) argv: &'a [String],
    pub(crate) stdio: Stdio,
    pub(crate) signals: Arc<Pending>,
    pub(crate) ready: Readiness,
    pub(crate) directories: &'a Directories,
}

/// Settings of a server container, whose instances are created per request.
#[cfg_attr(not(feature = "network"), expect(dead_code))]
pub(crate) struct ServerParts {
    pub(crate) argv: Vec<String>,
    pub(crate) stdout: Arc<ContainerOutput>,
    pub(crate) stderr: Arc<ContainerOutput>,
    /// The container's signals, which the server handles.
    pub(crate) signals: Arc<Pending>,
    pub(crate) ready: Readiness,
    pub(crate) directories: Directories,
    pub(crate) start: watch::Receiver<bool>,
    pub(crate) stop: watch::Receiver<Option<i32>>,
    pub(crate) debug_info: Arc<DebugInfo>,
}

impl ExecContext {
    /// Resolves a command to a module and its `argv`.
    pub(crate) fn module(&self, command: &[String], args: &[String]) -> Result<(&ModuleFile, Vec<String>), StartError> {
        let image = &self.config.image;
        if let Some(name) = command.first().filter(|name| image.lacks_module(name, self.search())) {
            let message = format!("exec: `{name}` is not a module of the image; check the path and workingDir");
            return Err(StartError::Create(message));
        }
        Ok(image.resolve(command, args, self.search()))
    }

    /// Returns the settings with which commands are looked up.
    pub(crate) fn search(&self) -> Search<'_> {
        Search::new(&self.shared_env, self.config.working_dir.as_deref())
    }

    /// Opens the directories for a program, unless those in `opened` suit it.
    pub(crate) async fn directories(
        &self,
        program: &Program,
        opened: Option<Directories>,
    ) -> Result<Directories, StartError> {
        let support = program.working_dir.for_directory(self.config.working_dir.as_deref());
        let layout = Layout::select(&self.namespace, self.conventions.preopen_order, support, program.preopens);
        // Such a program could change a shared root without naming a path.
        let needs_own_root = program.sets_descriptor_times && self.namespace.root.has_common_template();
        if let Some(suitable) = opened.filter(|_| !needs_own_root).and_then(|opened| opened.with_layout(layout)) {
            return Ok(suitable);
        }

        let namespace = self.namespace.clone();
        let open = move || {
            if needs_own_root && let Err(error) = namespace.root.make_own() {
                let message = format!("cannot create the container's root directory: {error}");
                return Err(StartError::new(Shortage::from_error(&error), message));
            }
            Ok(Directories::open(namespace, layout)?)
        };
        self.file_threads.with_share(self.namespace.root_share()).run(open).await
    }

    /// Returns the threads for the file system calls of a new instance.
    pub(crate) fn instance_threads(&self) -> FileThreads {
        self.file_threads.for_instance(self.namespace.root_share(), self.owner.clone(), &self.sched_entity)
    }

    /// Settles the order of the preopened directories if the main program has a path into a volume in its data or its
    /// arguments. Such a path starts at the root.
    pub(crate) async fn find_paths_into_volumes(&self, module: &ModuleFile, program: &Program, argv: &[String]) {
        let is_open = self.conventions.preopen_order.is_none()
            && crate::host::fs::preopens::is_positional(program.preopens, program.working_dir);
        if !is_open || self.namespace.first_volume().is_none() {
            return;
        }

        let volumes: Vec<String> = self.namespace.volumes().map(|path| path.display().to_string()).collect();
        let arguments = argv.get(1..).unwrap_or_default().join(" ");
        let module = module.clone();
        let search = move || {
            let is_named = |binary: &[u8], dir: &str| {
                literals::is_path_below(arguments.as_bytes(), dir) || literals::has_path_below(binary, dir)
            };
            module.inspect(|binary| volumes.iter().any(|dir| is_named(binary, dir)))
        };
        if let Ok(Some(true)) = self.engine.threads().spawn_blocking(search).await {
            self.namespace.observe(PreopenOrder::RootFirst);
        }
    }

    /// Creates the store data for an instance that runs a program as a command.
    pub(crate) fn command_guest(&self, program: &Program, parts: GuestParts<'_>) -> Result<Guest, StartError> {
        let portable = program.portable_function(parts.argv).map(|function| {
            let dialer = Dialer::new(self.interface.clone(), self.memory.clone(), self.engine.threads().clone(), 0);
            Box::new(Portable { function: function.to_owned(), mailbox: self.mailbox.clone(), dialer })
        });
        let mut guest = self.guest(parts)?;
        guest.state_mut().portable = portable;
        Ok(guest)
    }

    pub(crate) fn main_program(&self) -> Option<Arc<Program>> {
        self.main.get()?.upgrade()
    }

    /// Creates the store data for an instance.
    pub(crate) fn guest(&self, parts: GuestParts<'_>) -> Result<Guest, StartError> {
        let bounds = &self.engine.bounds;
        let env = [self.shared_env.as_slice(), self.config.env.as_slice()];
        let strings = parts.argv.iter().chain(env.into_iter().flatten().flat_map(|(name, value)| [name, value]));
        let bytes: usize = strings.map(|string| string.len() + 1).sum();
        if bytes > bounds.arguments {
            let message = format!(
                "argument list too long: arguments and environment have {bytes} bytes, and this node allows {} \
                 (husk.guestArgumentsSize); put what is big into a volume",
                bounds.arguments
            );
            return Err(StartError::Create(message));
        }
        let buffers = Buffers::new(self.memory.clone(), bounds.socket_buffer, &parts.stdio, ENTRY_KINDS);
        let streams = Streams::new(&parts.stdio, self.outputs.clone());
        let mut wasi = wasi::context(WasiConfig {
            argv: parts.argv,
            env,
            working_dir: self.config.working_dir.as_deref(),
            stdio: parts.stdio,
        });
        let files = Files::new(parts.directories, self.instance_threads(), &mut wasi, streams);
        let host = Box::new(State {
            buffers,
            meter: MemoryLimiter::new(self.memory.clone()),
            handles: Lease::new(self.engine.handles.clone()).counted_in(self.memory.clone()),
            devices: self.devices.clone(),
            signals: parts.signals,
            ready: parts.ready,
            attempt: self.attempt,
            interface: self.interface.clone(),
            http: http::State::new(self.outbound.clone()),
            threads: self.engine.threads().clone(),
            timers: self.sched_entity.timers().clone(),
            files,
            quotas: Quotas::new(&self.quotas),
            portable: None,
            #[cfg(feature = "wasi-p3-runtime")]
            p3: crate::host::p3::State::new(&self.memory),
        });
        Ok(Guest { wasi, host })
    }

    /// Waits for the start signal, then runs an instance until it exits or is stopped. All its resources are released
    /// when this returns.
    pub(crate) async fn run(
        &self,
        program: Arc<Program>,
        guest: Box<Guest>,
        role: Role,
        start: watch::Receiver<bool>,
        stop: watch::Receiver<Option<i32>>,
    ) -> Ended {
        let stopped = stop.clone();
        // The error with which the call hook has ended the instance. It has the backtrace.
        let interruption = OnceLock::new();
        // Each future that wraps this one would otherwise hold two copies of it for as long as the instance runs.
        let mut running = Box::pin(async {
            // The closure frees the box, which would otherwise stay allocated for as long as the instance runs.
            let create_store = |guest: Box<Guest>| self.store(program.engine(), *guest, stopped);
            let result = match create_store(guest) {
                Ok(mut store) => program.run(&mut store).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(code) => Ended::code(code),
                Err(error) => match error.downcast_ref() {
                    Some(&Stopped(signal)) => {
                        interruption.get_or_init(|| error);
                        Ended::signal(signal)
                    }
                    None => Box::pin(Ended::from_error(error, &self.engine, &program.debug_info)).await,
                },
            }
        });
        let ended = self.supervise(start, stop, running.as_mut()).await;

        if let (Outcome::Signal(signal), Role::Main) = (ended.outcome, role)
            && let Some(cause) = self.hang(signal)
        {
            if interruption.get().is_none() {
                interrupt::poll(running.as_mut());
            }
            drop(running);
            Box::pin(self.log_hang(cause, interruption.get(), &program.debug_info)).await;
        }
        ended
    }

    /// Appends the engine's description of the end of the main process to the container's log.
    pub(crate) fn log_end(&self, text: &str) {
        let [_, stderr] = &self.outputs;
        stderr.log().end_lines();
        self.backtrace_start.get_or_init(|| stderr.log().written());
        stderr.write(format!("husk: {text}\n").into());
    }

    /// Waits for the start signal, then runs `work` on the container's CPU share until it ends or is stopped.
    pub(crate) async fn supervise(
        &self,
        mut start: watch::Receiver<bool>,
        mut stop: watch::Receiver<Option<i32>>,
        work: impl Future<Output = Ended>,
    ) -> Ended {
        let running = async {
            if start.wait_for(|started| *started).await.is_err() {
                // The container was dropped before it started, so the stop branch below completes.
                std::future::pending::<()>().await;
            }
            self.first_slice.measure(std::pin::pin!(work)).await
        };
        tokio::select! {
            // The stop signal is checked before each time slice, and by the call hook at each host call.
            biased;
            signal = signal::wait_for_value(&mut stop) => Ended::signal(signal.unwrap_or(signal::KILL)),
            ended = self.sched_entity.run(running) => ended,
        }
    }

    /// Creates the store of an instance, with the container's limits.
    pub(crate) fn store(
        &self,
        engine: &wasmtime::Engine,
        guest: Guest,
        stop: watch::Receiver<Option<i32>>,
    ) -> wasmtime::Result<wasmtime::Store<Guest>> {
        let mut store = wasmtime::Store::new(engine, guest);
        store.limiter_async(|guest| &mut guest.state_mut().meter);
        let fuel = self.config.fuel_budget.unwrap_or(u64::MAX);
        let (ended, fuel_consumed) = (self.ended.subscribe(), self.fuel.clone());
        let sampler = self.profile.get().cloned().map(Sampler::new);
        let hook = HostCallHook { stop, ended, budget: fuel, fuel_left: fuel.into(), fuel_consumed, sampler };
        store.call_hook_async(hook.noting_earlier_end());
        self.configure_metering(&mut store, fuel)?;
        #[cfg(feature = "wasi-p3-runtime")]
        crate::host::p3::limit_store(&mut store, self.engine.bounds.handles);
        Ok(store)
    }

    /// Configures the store to yield periodically, so that the instance can be stopped at any point.
    fn configure_metering(&self, store: &mut wasmtime::Store<Guest>, fuel: u64) -> wasmtime::Result<()> {
        match Preemption::from_engine(store.engine()) {
            Preemption::HuskFuel => {
                let account = FuelAccount::new(self.config.fuel_budget, self.engine.slice, self.fuel.clone());
                store.data_mut().state_mut().meter.fuel = Some(account);
                Ok(())
            }
            Preemption::WasmtimeFuel => {
                store.set_fuel(fuel)?;
                store.fuel_async_yield_interval(Some(self.engine.slice))
            }
            Preemption::Epochs => {
                store.set_epoch_deadline(1);
                store.epoch_deadline_async_yield_and_update(1);
                Ok(())
            }
        }
    }
}
