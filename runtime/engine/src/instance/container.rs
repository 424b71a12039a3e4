//! Containers: creating, signalling, killing and monitoring a guest.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use husk_core::cpu::{CpuShare, Usage};
use husk_core::io::Outcome;
use husk_core::memory::Throttle;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::code::image::DEFAULT_PATH;
use crate::code::working_dir::Support;
use crate::host::http::Outbound;
use crate::host::lifecycle::Readiness;
use crate::host::mailbox;
use crate::host::net::{Attachment, Interface, Protocol};
use crate::host::peripherals::Claims;
use crate::host::signal::{self, Control, Delivery, UnknownSignal};
use crate::host::stdio::Stdio;
use crate::host::stdio::log::{Line, Log, Stream};
use crate::host::stdio::output::ContainerOutput;
use crate::instance::attach::Attached;
use crate::instance::config::ContainerConfig;
use crate::instance::context::{ExecContext, GuestParts, Role, ServerParts};
use crate::instance::engine_state::EngineState;
use crate::instance::exec::{Exec, Process, Streams};
use crate::instance::files::{self, Mounted};
use crate::instance::options::ContainerOptions;
use crate::instance::outcome::Ended;
use crate::instance::start_error::StartError;
use crate::instance::toolbox::{Searches, ToolboxSource};
use crate::instance::{network, server};
use crate::limits::account::{InUse, MemoryUse};
use crate::limits::pod::Pod;
use crate::spec::metering::Metering;
use crate::spec::mount::relative_path;

/// Maximum number of stdin chunks queued for the guest.
const STDIN_CHUNKS: usize = 4;
/// The command that succeeds while the container reports that it is ready.
const READY_FLAG_COMMAND: [&str; 2] = ["husk", "ready"];

/// Handle to a container. Clones refer to the same container, which is killed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Container(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    id: String,
    pub(crate) context: Arc<ExecContext>,
    pub(crate) control: Control,
    ready: Readiness,
    /// Whether the container has been started.
    is_started: watch::Sender<bool>,
    stdin: Mutex<Option<mpsc::Sender<Bytes>>>,
    pub(crate) stdout: Arc<ContainerOutput>,
    pub(crate) stderr: Arc<ContainerOutput>,
    log: Log,
    /// Number of lines written to the log before this container was created.
    lines_before: u64,
    /// The container's own scratch directories. Its root does not exist while it is shared.
    pub(crate) scratch_dirs: Vec<PathBuf>,
    /// The way in which the main program learns its working directory.
    support: Support,
    command_warning: Option<String>,
    /// Whether the main program can report its readiness.
    pub(crate) reports_readiness: bool,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.control.deliver(signal::KILL);
    }
}

impl Container {
    pub(crate) async fn create(
        engine: Arc<EngineState>,
        mut config: ContainerConfig,
        mut options: ContainerOptions,
        log: Log,
    ) -> Result<Self, StartError> {
        let attachment = options.attachment.take().unwrap_or_else(|| config.standalone_attachment());
        apply_defaults(&mut config);
        if config.fuel_budget.is_some() && engine.metering != Metering::Fuel {
            let message = "a fuel budget is set, but this node uses epoch metering, which does not count fuel".into();
            return Err(StartError::Create(message));
        }

        let file_threads = config.pod.as_ref().map(|pod| pod.file_threads.for_container()).unwrap_or_default();
        let mounting = engine.clone();
        let threads = file_threads.clone();
        let mount =
            move || files::mount(mounting, &threads, &mut config, &options).map(|mounted| (mounted, config, options));
        let (mounted, mut config, options) = file_threads.run(mount).await?;
        let Mounted { owner, namespace, warnings, directories, files } = mounted;
        let ContainerOptions { conventions, command_source, mailbox, attempt, .. } = options;

        // Replicas differ only in the host name, which is among the last variables.
        let last_shared = config.env.iter().rposition(|(name, _)| name != "HOSTNAME" && name != "PWD");
        let own_env = config.env.split_off(last_shared.map_or(0, |index| index + 1));
        let shared_env = engine.environments.share(&std::mem::replace(&mut config.env, own_env));

        let quotas = config.pod.as_ref().map(|pod| pod.quotas.clone()).unwrap_or_default();
        let (sched_entity, memory) = match config.pod.take() {
            Some(pod) => pod.container(config.cpu, config.memory_limit),
            None => Pod::standalone(engine.scheduler(), engine.memory(), config.cpu, config.memory_limit),
        };
        let (sched_entity, memory) = (Arc::new(sched_entity), Arc::new(memory));
        memory.set_throttle(config.memory_throttle);
        let interface =
            network::interface(&engine, &attachment, config.ip, &memory, &sched_entity, file_threads.clone());
        let interface = Arc::new(Interface { is_enabled: config.network, ..interface });
        let Attachment { client, server: server_config, .. } = attachment;
        let devices = std::mem::take(&mut config.devices);
        let devices = Arc::new(Claims::take(devices, engine.threads().clone(), warnings.clone()).await?);
        let tty = config.tty;
        let stdout = Arc::new(ContainerOutput::new(log.clone(), Stream::Stdout));
        let stderr = if tty { stdout.clone() } else { Arc::new(ContainerOutput::new(log.clone(), Stream::Stderr)) };
        let context = Arc::new(ExecContext {
            outputs: [stdout.clone(), stderr.clone()],
            fuel: Arc::default(),
            sizing: engine.debugging.as_ref().map(|_| Box::default()),
            stop_cause: OnceLock::new(),
            execs: Arc::new(Semaphore::new(engine.bounds.execs.min(Semaphore::MAX_PERMITS))),
            outbound: Outbound::new(
                client,
                interface.clone(),
                memory.clone(),
                sched_entity.clone(),
                &shared_env,
                engine.threads().clone(),
            ),
            engine,
            config,
            shared_env,
            namespace,
            conventions,
            warnings,
            searches: Searches::default(),
            toolbox: OnceLock::new(),
            interface,
            server: server_config,
            memory,
            sched_entity,
            devices,
            quotas,
            file_threads,
            owner,
            has_exited: false.into(),
            first_slice: Arc::default(),
            ended: watch::Sender::new(None),
            termination_message: OnceLock::new(),
            backtrace_start: OnceLock::new(),
            profile: OnceLock::new(),
            mailbox,
            attempt,
            main: OnceLock::new(),
        });
        let toolbox = context.toolbox_for_command(command_source).await;
        let in_toolbox = toolbox.as_ref().and_then(|toolbox| toolbox.declared_program(&context.config.command[0]));
        let (module, argv) = match in_toolbox {
            Some(module) => (module, [&context.config.command[..], &context.config.args].concat()),
            None => context.module(&context.config.command, &context.config.args)?,
        };
        let command_warning = context.command_warning().filter(|_| in_toolbox.is_none());
        let program = context.engine.program(module).await?;
        context.main.get_or_init(|| Arc::downgrade(&program));
        context.mailbox.iter().for_each(|own| own.settle(program.module().is_some_and(mailbox::is_read_by)));

        let support = program.working_dir;
        let reports_readiness = program.reports_readiness;
        context.find_paths_into_volumes(module, &program, &argv).await;
        let directories = context.directories(&program, Some(directories)).await?;

        let (stdin, guest_stdin) = match context.config.stdin {
            true => Some(mpsc::channel(STDIN_CHUNKS)).unzip(),
            false => (None, None),
        };
        let control = Control::new(program.handles_signals || program.handler.is_some());
        let ready = Readiness::default();
        let is_started = watch::Sender::new(false);
        let (start, stop, signals) = (is_started.subscribe(), control.stop.subscribe(), control.pending.clone());
        let main_process: Pin<Box<dyn Future<Output = Ended> + Send>> = {
            let (context, stdout, stderr, ready) = (context.clone(), stdout.clone(), stderr.clone(), ready.clone());
            match program.handler.clone() {
                Some(handler) => {
                    let debug_info = program.debug_info.clone();
                    let parts =
                        ServerParts { argv, stdout, stderr, signals, ready, directories, start, stop, debug_info };
                    Box::pin(async move {
                        // The reference marks the program as in use.
                        let _program = program;
                        server::serve(context, handler, parts).await
                    })
                }
                None => {
                    let stdio = Stdio { stdin: guest_stdin, stdout, stderr, is_terminal: tty };
                    let parts = GuestParts { argv: &argv, stdio, signals, ready, directories: &directories };
                    let guest = Box::new(context.command_guest(&program, parts)?);
                    Box::pin(async move { context.run(program, guest, Role::Main, start, stop).await })
                }
            }
        };

        let inner = Inner {
            scratch_dirs: files.scratch.as_ref().map(|scratch| scratch.own_paths()).unwrap_or_default(),
            id: new_id(),
            support,
            command_warning,
            reports_readiness,
            control,
            ready,
            is_started,
            stdin: Mutex::new(stdin),
            stdout: stdout.clone(),
            stderr: stderr.clone(),
            lines_before: log.written(),
            log: log.clone(),
            context: context.clone(),
        };
        let engine = context.engine.clone();
        engine.threads().spawn(async move {
            // The guard notifies waiters however this task ends.
            let end = ExitGuard { context, log };
            let ended = main_process.await;
            end.context.has_exited.store(true, Ordering::Release);
            Box::pin(end.context.devices.release()).await;
            if let Some(backtrace) = ended.backtrace() {
                end.context.log_end(backtrace);
            }
            end.log.flush();

            let context = end.context.clone();
            let report = move || {
                end.context.ended.send_replace(Some(ended));
                for output in [stdout, stderr] {
                    output.finish(end.context.engine.threads());
                }
            };
            Box::pin(files.finish(context, report)).await;
        });
        Ok(Self(Arc::new(inner)))
    }

    /// Starts the guest. Does nothing if it is already running or has been killed.
    pub fn start(&self) {
        self.0.is_started.send_replace(true);
    }

    /// Waits until [`start`](Self::start) has been called.
    pub async fn started(&self) {
        // The sender is part of `self`, so the channel cannot close.
        let _ = self.0.is_started.subscribe().wait_for(|is_started| *is_started).await;
    }

    /// Returns the unique ID of this container instance (`containerID`).
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Sends a signal by name, such as `SIGTERM`. If the guest imports the lifecycle interface, the signal is queued.
    /// Otherwise the default disposition applies, which for most signals is immediate termination. SIGKILL terminates
    /// every guest.
    pub fn signal(&self, name: &str) -> Result<Delivery, UnknownSignal> {
        let number = signal::number(name)?;
        let delivery = match self.outcome() {
            Some(_) => Delivery::Gone,
            None => self.0.control.deliver(number),
        };

        if let (Delivery::Queued, Some(pipe)) = (delivery, self.0.log.pipe()) {
            pipe.make_room_for_signal();
        }
        Ok(delivery)
    }

    /// Returns the `StopSignal` of the container's image.
    pub fn image_stop_signal(&self) -> Option<&str> {
        self.0.context.config.image.stop_signal()
    }

    /// Returns a warning if the container has a working directory that its program cannot fully use.
    pub fn working_dir_warning(&self) -> Option<String> {
        let directory = self.0.context.config.working_dir.as_deref().filter(|dir| !dir.trim_matches('/').is_empty())?;
        self.0.support.warning(directory)
    }

    /// Returns a warning if the container's `command` names a well-known Linux program that its image lacks.
    pub fn command_warning(&self) -> Option<String> {
        self.0.command_warning.clone()
    }

    /// Sets the source of the well-known commands, such as `sh` and `cat`, that an [exec](Self::exec) runs if the image
    /// lacks them. Only the first call has an effect.
    pub fn set_toolbox(&self, source: Arc<dyn ToolboxSource>) {
        let _ = self.0.context.toolbox.set(source);
    }

    /// Kills the guest immediately, along with the processes started by [`exec`](Self::exec).
    pub fn kill(&self) {
        self.0.control.deliver(signal::KILL);
    }

    /// Waits for the container to exit. When this returns, the guest's memory, files and sockets have been released,
    /// except for the files on a volume that does not respond.
    pub async fn wait(&self) -> Outcome {
        let mut ended = self.0.context.ended.subscribe();
        signal::wait_for_value(&mut ended).await.unwrap_or_else(Ended::lost).outcome
    }

    /// Returns how the container exited, or `None` if it has not.
    pub fn outcome(&self) -> Option<Outcome> {
        self.0.context.ended.borrow().as_ref().map(|ended| ended.outcome)
    }

    /// Returns the trap details if the guest trapped: the cause on the first line, followed by a backtrace.
    pub fn detail(&self) -> Option<String> {
        self.0.context.ended.borrow().as_ref().and_then(|ended| ended.detail.clone())
    }

    /// Returns the tail of the termination message file ([`ContainerConfig::last_words`]). Empty until the container
    /// has exited.
    pub fn termination_message(&self) -> &[u8] {
        self.0.context.termination_message.get().map_or(&[], Vec::as_slice)
    }

    /// Returns this container's lines that are still in the log. Successive containers may share a log.
    pub fn lines(&self) -> Vec<Line> {
        self.0.log.lines().into_iter().filter(|line| line.seq >= self.0.lines_before).collect()
    }

    /// Returns the sequence number of this container's first log line.
    pub fn first_line(&self) -> u64 {
        self.0.lines_before
    }

    /// Returns the readiness that the guest last reported through the lifecycle interface, if any.
    pub fn ready(&self) -> Option<bool> {
        self.0.ready.get()
    }

    /// Returns whether a probe or a hook with this command reads [`ready`](Self::ready), and so needs no instance.
    pub(crate) fn reads_ready_flag(&self, command: &[String]) -> bool {
        let context = &self.0.context;
        let is_own = |name| {
            context.conventions.is_own_command(name) == Some(true)
                || context.config.image.own_program(name, context.search()).is_some()
        };
        command == READY_FLAG_COMMAND && (self.0.reports_readiness || !is_own(&command[0]))
    }

    /// Returns whether the guest handles signals.
    pub fn handles_signals(&self) -> bool {
        self.0.control.handles_signals
    }

    /// Returns the container's scratch directories, which back its writable root until it exits.
    pub fn scratch_dirs(&self) -> &[PathBuf] {
        // The caller expects them to exist. On a full disk, or after the exit, it finds that they do not.
        let _ = self.0.context.namespace.root.make_own();
        &self.0.scratch_dirs
    }

    /// Returns the memory usage of all instances: linear memories, tables and host buffers.
    pub fn memory(&self) -> MemoryUse {
        self.0.context.memory.usage()
    }

    /// Returns the CPU usage of all instances.
    pub fn cpu(&self) -> Usage {
        self.0.context.sched_entity.usage()
    }

    /// Returns the fuel consumed by all instances, or 0 if the node does not meter fuel.
    pub fn fuel(&self) -> u64 {
        self.0.context.fuel.total()
    }

    /// Returns whether the log's rate limit has blocked the guest since the last call.
    pub fn take_log_throttled(&self) -> bool {
        [&self.0.stdout, &self.0.stderr].map(|output| output.pauses.swap(0, Ordering::Relaxed)) != [0, 0]
    }

    /// Changes the CPU weight and limit in place (RES-11).
    pub fn change_cpu(&self, share: CpuShare) {
        self.0.context.sched_entity.change(share);
    }

    /// Changes the memory limit in place (RES-11).
    ///
    /// # Errors
    /// Fails, leaving the limit unchanged, if current usage exceeds the new limit.
    pub fn change_memory_limit(&self, limit: Option<u64>) -> Result<(), InUse> {
        self.0.context.memory.change_limit(limit)
    }

    /// Changes the throttle on memory growth in place (RES-10).
    pub fn change_memory_throttle(&self, throttle: Option<Throttle>) {
        self.0.context.memory.set_throttle(throttle);
    }

    /// Returns the host address to connect to for a pod address. The two differ for ports that the agent is not
    /// permitted to bind.
    pub fn locate(&self, protocol: Protocol, address: SocketAddr) -> SocketAddr {
        let SocketAddr::V4(v4) = address else { return address };
        self.0.context.engine.ports().locate(protocol, v4).unwrap_or(address)
    }

    /// Returns a new sender for the container's stdin, if it is open.
    pub fn stdin(&self) -> Option<mpsc::Sender<Bytes>> {
        self.0.stdin.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Closes stdin. The guest sees end of file once all existing senders are dropped.
    pub fn close_stdin(&self) {
        self.0.stdin.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Starts another instance that shares the container's mounts, environment, address and memory account.
    ///
    /// `command[0]` is looked up in the image along `PATH`, and then in the [toolbox](Self::set_toolbox). If neither has
    /// it, the image's entry module runs with the command as its arguments. The instance is killed when the container
    /// exits or the returned handle is dropped.
    pub async fn exec(&self, command: &[String]) -> Result<Exec, StartError> {
        Exec::start(self.0.context.clone(), command).await
    }

    /// Like `exec`, but with streams, for users' sessions. The number of concurrent sessions is
    /// [limited](crate::Bounds::execs).
    pub async fn spawn(&self, command: &[String], streams: Streams) -> Result<Process, StartError> {
        Process::start(self.0.context.clone(), command, streams).await
    }

    /// Attaches streams to the container's subsequent output, and to its stdin if that is open. If `stdin_once` is set,
    /// the container's stdin closes when the attached stdin does (`stdinOnce`). Dropping the returned handle detaches
    /// the streams and leaves the container running.
    pub fn attach(&self, streams: Streams, stdin_once: bool) -> Attached {
        Attached::new(self, streams, stdin_once)
    }
}

/// Guard that cleans up when a container's task ends, even if it panics.
struct ExitGuard {
    context: Arc<ExecContext>,
    log: Log,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.context.ended.send_if_modified(|ended| {
            let lost = ended.is_none();
            ended.get_or_insert_with(Ended::lost);
            lost
        });
        // Normally the peripherals are already released. This covers a panic.
        let devices = self.context.devices.clone();
        self.context.engine.threads().spawn(async move { devices.release().await });
    }
}

/// Fills in defaults from the image, and the environment variables that every container has.
fn apply_defaults(config: &mut ContainerConfig) {
    let image = config.image.clone();
    let working_dir = config.working_dir.take().or_else(|| image.working_dir().map(String::from));
    config.working_dir = working_dir.map(|dir| match dir.starts_with('/') && !dir.contains("..") {
        true => dir,
        false => format!("/{}", relative_path(&dir).display()),
    });
    let mut add = |name: &str, value: &str| {
        if !config.env.iter().any(|(existing, _)| existing == name) {
            config.env.push((name.to_string(), value.to_string()));
        }
    };
    image.env().iter().for_each(|(name, value)| add(name, value));
    add("PATH", DEFAULT_PATH);
    if !config.hostname.is_empty() {
        add("HOSTNAME", &config.hostname);
    }
    if let Some(directory) = &config.working_dir {
        add("PWD", directory);
    }
}

/// Returns an ID that is unique on this node, also across restarts of the agent.
fn new_id() -> String {
    use std::hash::{BuildHasher as _, RandomState};
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let random = RandomState::new();
    let count = COUNT.fetch_add(1, Ordering::Relaxed);
    format!("husk://{:016x}{:016x}", random.hash_one(count), random.hash_one(std::time::SystemTime::now()))
}
