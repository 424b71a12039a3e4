//! Containers: creating, signalling, killing and monitoring a guest.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use husk_core::cpu::{CpuShare, Usage};
use husk_core::io::Outcome;
use husk_core::memory::Throttle;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::account::{InUse, MemoryUse};
use crate::attach::{Attached, ContainerOutput};
use crate::context::{ExecContext, GuestParts, ServerParts};
use crate::conventions::{Conventions, Warnings};
use crate::devices::{ClaimError, Claims, Peripheral};
use crate::engine::Engine;
use crate::exec::{Exec, Process, Streams};
use crate::http::{self, Outbound};
use crate::image::{DEFAULT_PATH, Image, ImageError};
use crate::log::{Line, Log, Stream};
use crate::metering::Metering;
use crate::mount::Mount;
use crate::net::grants::Grants;
use crate::net::tls::TlsClient;
use crate::net::{Attachment, BufferBudget, Egress, Interface, Protocol};
use crate::outcome::Ended;
use crate::owner::{Owner, OwnerError};
use crate::pod::Pod;
use crate::root;
use crate::scratch::ContainerDirs;
use crate::signal::{self, Control, Delivery, UnknownSignal};
use crate::stdio::{Sink as _, Stdio};
use crate::termination_message::TerminationMessageFile;
use crate::toolbox::{Searches, ToolboxSource};
use crate::vfs::Namespace;
use crate::wasi;
use crate::working_dir::Support;

/// Maximum number of stdin chunks queued for the guest.
const STDIN_CHUNKS: usize = 4;

/// Configuration of a container. Start from [`ContainerConfig::new`].
#[derive(Clone, Debug)]
pub struct ContainerConfig {
    /// The image to run.
    pub image: Image,
    /// Overrides the image's command. If the first element names a module in the image, that module runs. Otherwise the
    /// entry module runs with the whole command, including the first element, as its arguments.
    pub command: Vec<String>,
    /// Arguments for `command`, or the replacement of the image's `Cmd` if `command` is empty.
    pub args: Vec<String>,
    /// Environment variables. The image's variables, `PATH`, `HOSTNAME` and, with a working directory, `PWD` are added
    /// unless set here.
    pub env: Vec<(String, String)>,
    /// Working directory, which defaults to the image's. Relative paths start there. It is created if missing, except in
    /// a read-only volume, where it must exist.
    pub working_dir: Option<String>,
    /// Mounted directories and files. Unless one is mounted at `/`, the container gets its own root directory, which
    /// starts with the files of a directory image. Anything written there is deleted when the container exits.
    pub mounts: Vec<Mount>,
    /// User and groups for file ownership and permission checks. Defaults to the agent's user.
    pub owner: Option<Owner>,
    /// Whether the root directory is read-only (`readOnlyRootFilesystem`).
    pub read_only_root: bool,
    /// The pod's IP address, in 127.0.0.0/8 ([`net`](crate::net)).
    pub ip: Ipv4Addr,
    /// The pod's hostname.
    pub hostname: String,
    /// Additional host names and the addresses they resolve to, unless the container has an [`Attachment`].
    pub hosts: Vec<(String, Ipv4Addr)>,
    /// Whether the guest may open sockets.
    pub network: bool,
    /// Policy for connections to addresses outside the node, unless the container has an [`Attachment`].
    pub egress: Egress,
    /// CPU weight and limit, shared by all instances of the container.
    pub cpu: CpuShare,
    /// The pod whose limits and CPU weight apply to the container. If `None`, the container forms its own pod with the
    /// same CPU share.
    pub pod: Option<Pod>,
    /// Memory limit for all instances together, in bytes. The instance that exceeds it is killed.
    pub memory_limit: Option<u64>,
    /// Throttle that slows memory growth before the limit is reached (RES-10).
    pub memory_throttle: Option<Throttle>,
    /// Peripherals that the container claims exclusively for its lifetime.
    pub devices: Vec<Peripheral>,
    /// Maximum fuel that an instance may consume in its lifetime.
    pub fuel_budget: Option<u64>,
    /// Absolute path of the termination message file (`terminationMessagePath`), read by
    /// [`Container::termination_message`]. The file exists and is empty when the guest starts, unless the path is in a
    /// read-only directory that has other files.
    pub last_words: Option<String>,
    /// Whether stdin stays open for writing through [`Container::stdin`]. Otherwise it is empty.
    pub stdin: bool,
    /// Whether the guest's standard streams are a terminal, which merges stderr into stdout.
    pub tty: bool,
}

impl ContainerConfig {
    /// Creates a configuration that runs the image's entry module with its default arguments, no limits, no mounts and
    /// the address 127.0.0.1.
    pub fn new(image: Image) -> Self {
        Self {
            image,
            command: Vec::new(),
            args: Vec::new(),
            env: Vec::new(),
            working_dir: None,
            mounts: Vec::new(),
            owner: None,
            read_only_root: false,
            ip: Ipv4Addr::LOCALHOST,
            hostname: String::new(),
            hosts: Vec::new(),
            network: true,
            egress: Egress::Deny,
            cpu: CpuShare::default(),
            pod: None,
            memory_limit: None,
            memory_throttle: None,
            devices: Vec::new(),
            fuel_budget: None,
            last_words: None,
            stdin: false,
            tty: false,
        }
    }
}

/// Error returned when a container cannot be started.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct StartError {
    /// Reason for the container's waiting state: `CreateContainerError`.
    pub reason: &'static str,
    /// Human-readable message that names the file or mount and the remedy.
    pub message: String,
}

impl From<ImageError> for StartError {
    fn from(error: ImageError) -> Self {
        Self { reason: "CreateContainerError", message: error.to_string() }
    }
}

impl From<root::RootError> for StartError {
    fn from(error: root::RootError) -> Self {
        Self { reason: "CreateContainerError", message: error.to_string() }
    }
}

impl From<wasi::MountError> for StartError {
    fn from(error: wasi::MountError) -> Self {
        Self { reason: "CreateContainerError", message: error.to_string() }
    }
}

impl From<ClaimError> for StartError {
    fn from(error: ClaimError) -> Self {
        Self { reason: "CreateContainerError", message: error.to_string() }
    }
}

impl From<OwnerError> for StartError {
    fn from(error: OwnerError) -> Self {
        Self { reason: "CreateContainerError", message: error.to_string() }
    }
}

/// Handle to a container. Clones refer to the same container, which is killed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Container(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    id: String,
    pub(crate) context: Arc<ExecContext>,
    pub(crate) control: Control,
    ready: watch::Sender<Option<bool>>,
    /// Whether the container has been started.
    is_started: watch::Sender<bool>,
    stdin: Mutex<Option<mpsc::Sender<Bytes>>>,
    pub(crate) stdout: Arc<ContainerOutput>,
    pub(crate) stderr: Arc<ContainerOutput>,
    log: Log,
    /// Number of lines written to the log before this container was created.
    lines_before: u64,
    /// The container's own scratch directories on disk.
    scratch_dirs: Vec<PathBuf>,
    /// The way in which the main program learns its working directory.
    support: Support,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.control.deliver(signal::KILL);
    }
}

impl Container {
    pub(crate) async fn create(
        engine: Engine,
        mut config: ContainerConfig,
        attachment: Attachment,
        conventions: Conventions,
        log: Log,
    ) -> Result<Self, StartError> {
        apply_defaults(&mut config);
        if config.fuel_budget.is_some() && engine.0.metering != Metering::Fuel {
            let message = "a fuel budget is set, but this node uses epoch metering, which does not count fuel".into();
            return Err(StartError { reason: "CreateContainerError", message });
        }
        let acts_as = config.owner.as_ref().map(|owner| engine.owners().threads_for(owner)).transpose()?;
        let mut scratch = ContainerDirs::new(engine.scratch().clone(), &config)?;
        root::add(&mut config, &scratch.dirs)?;
        let has_private_root = !scratch.dirs.is_empty();
        let message_file = TerminationMessageFile::prepare(&mut config, &scratch.parent, &mut scratch.dirs)?;
        if let Some(owner) = &config.owner {
            root::chown_all(&scratch.dirs, owner)?;
        }
        let warnings = Warnings::default();
        let namespace =
            Arc::new(Namespace::new(&config, has_private_root, scratch.root_use.clone(), warnings.clone())?);
        let quotas = config.pod.as_ref().map(|pod| pod.quotas.clone()).unwrap_or_default();
        let (sched_entity, memory) = match config.pod.take() {
            Some(pod) => pod.container(config.cpu, config.memory_limit),
            None => Pod::standalone(&engine, config.cpu, config.memory_limit),
        };
        let (sched_entity, memory) = (Arc::new(sched_entity), Arc::new(memory));
        memory.set_throttle(config.memory_throttle);
        let Attachment { network, client, server, tls, udp } = attachment;
        let interface = Arc::new(Interface {
            lingering: Interface::linger_permits(),
            tls: TlsClient::new(
                tls,
                network.clone(),
                client.clone(),
                memory.clone(),
                sched_entity.clone(),
                engine.threads().clone(),
            ),
            udp: udp.map(|access| Grants::new(access, engine.threads().clone())),
            buffer_budget: BufferBudget::new(memory.clone(), engine.threads().clone()),
            ip: config.ip,
            is_enabled: config.network,
            network,
            ports: engine.ports().clone(),
            socket_buffer: engine.0.bounds.socket_buffer,
        });
        let devices = std::mem::take(&mut config.devices);
        let devices = Arc::new(Claims::take(devices, engine.threads().clone()).await?);
        let tty = config.tty;
        let stdout = Arc::new(ContainerOutput::new(log.clone(), Stream::Stdout));
        let stderr = if tty { stdout.clone() } else { Arc::new(ContainerOutput::new(log.clone(), Stream::Stderr)) };
        let context = Arc::new(ExecContext {
            outputs: [stdout.clone(), stderr.clone()],
            fuel: Arc::default(),
            execs: Arc::new(Semaphore::new(engine.0.bounds.execs.min(Semaphore::MAX_PERMITS))),
            outbound: Outbound::new(
                client,
                interface.clone(),
                memory.clone(),
                sched_entity.clone(),
                &config.env,
                engine.threads().clone(),
            ),
            engine,
            config,
            namespace,
            conventions,
            warnings,
            searches: Searches::default(),
            toolbox: OnceLock::new(),
            interface,
            server,
            memory,
            sched_entity,
            devices,
            quotas,
            owner_threads: acts_as,
            first_slice: Arc::default(),
            ended: watch::Sender::new(None),
            termination_message: OnceLock::new(),
            backtrace_start: OnceLock::new(),
            profile: OnceLock::new(),
        });
        let (module, argv) = context.module(&context.config.command, &context.config.args)?;
        let program = context.engine.program(module).await?;
        let support = program.working_dir;
        context.find_paths_into_volumes(module, &program, &argv).await;
        let layout = context.layout(&program);

        let (stdin, guest_stdin) = match context.config.stdin {
            true => Some(mpsc::channel(STDIN_CHUNKS)).unzip(),
            false => (None, None),
        };
        let control = Control::new(program.handles_signals || program.handler.is_some());
        let (ready, is_started) = (watch::Sender::new(None), watch::Sender::new(false));
        let (start, stop, signals) = (is_started.subscribe(), control.stop.subscribe(), control.pending.clone());
        let main_process: Pin<Box<dyn Future<Output = Ended> + Send>> = {
            let (context, stdout, stderr, ready) = (context.clone(), stdout.clone(), stderr.clone(), ready.clone());
            match program.handler.clone() {
                Some(handler) => {
                    let debug_info = program.debug_info.clone();
                    let parts = ServerParts { argv, stdout, stderr, signals, ready, layout, start, stop, debug_info };
                    Box::pin(async move {
                        // The reference marks the program as in use.
                        let _program = program;
                        http::serve(context, handler, parts).await
                    })
                }
                None => {
                    let stdio = Stdio { stdin: guest_stdin, stdout, stderr, is_terminal: tty };
                    let guest = Box::new(context.guest(GuestParts { argv: &argv, stdio, signals, ready, layout })?);
                    Box::pin(async move { context.run(program, guest, start, stop).await })
                }
            }
        };

        let inner = Inner {
            scratch_dirs: scratch.dirs.iter().map(|scratch| scratch.path().to_path_buf()).collect(),
            id: new_id(),
            support,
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
            let end = ExitGuard { context, log, scratch: Some(scratch) };
            let ended = main_process.await;
            end.context.devices.release().await;
            if let Some(backtrace) = ended.backtrace() {
                end.log.end_lines();
                end.context.backtrace_start.get_or_init(|| end.log.written());
                stderr.write(format!("husk: {backtrace}\n").into());
            }
            end.log.flush();
            if let Some(last_words) = message_file.and_then(|file| file.read()) {
                let _ = end.context.termination_message.set(last_words);
            }
            end.context.ended.send_replace(Some(ended));
            for output in [stdout, stderr] {
                output.finish(end.context.engine.threads());
            }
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
        Ok(match self.outcome() {
            Some(_) => Delivery::Gone,
            None => self.0.control.deliver(number),
        })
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
        self.0.context.command_warning()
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

    /// Waits for the container to exit. When this returns, the guest's memory, files and sockets have been released.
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
        *self.0.ready.borrow()
    }

    /// Returns whether the guest handles signals.
    pub fn handles_signals(&self) -> bool {
        self.0.control.handles_signals
    }

    /// Returns the container's scratch directories, which back its writable root until it exits.
    pub fn scratch_dirs(&self) -> &[PathBuf] {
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
        self.0.context.fuel.load(Ordering::Relaxed)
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
    scratch: Option<ContainerDirs>,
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
        // Removing a large directory is slow, so do it in the background.
        if let Some(scratch) = self.scratch.take() {
            self.context.engine.threads().spawn_blocking(move || scratch.release());
        }
    }
}

/// Fills in defaults from the image, and the environment variables that every container has.
fn apply_defaults(config: &mut ContainerConfig) {
    let image = config.image.clone();
    let working_dir = config.working_dir.take().or_else(|| image.working_dir().map(String::from));
    config.working_dir = working_dir.map(|dir| match dir.starts_with('/') && !dir.contains("..") {
        true => dir,
        false => format!("/{}", root::relative_path(&dir).display()),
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
