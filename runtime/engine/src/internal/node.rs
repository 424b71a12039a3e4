//! The internal items that run guests.

use std::sync::atomic::Ordering;

use husk_core::internal::MemoryLimit;
use tokio::sync::watch;

use crate::engine::Engine;
pub use crate::engine::EngineSettings;
pub use crate::engine::ahead::{AheadCompiler, PendingModule};
use crate::error::StartError;
pub use crate::host::dialer::{Dialer, NetError};
pub use crate::host::fs::{DEFERRED_DIR, DeferredFile, MemoryDir};
pub use crate::host::mailbox::{Mailbox, Mailboxes};
pub use crate::host::net::grants::{Ingress, LinkAddress, UDP_ANNOTATION, UdpAccess, UdpGrant, UdpHostPort};
pub use crate::host::net::tls::{TlsCredentials, TlsDestination, TlsVolume};
use crate::host::net::{Attachment, Protocol};
pub use crate::host::peripherals::{
    Drain, can_driver as can, note_failure, note_warning, open_drain, serial_with_hang_up, with_connection_check,
};
use crate::host::stdio::Sink as _;
use crate::host::stdio::log::{Line, Log};
pub use crate::host::stdio::log::{RawLine, last_raw_lines, next_raw_line, raw_lines};
pub use crate::host::stdio::pipe::PipeReader;
pub use crate::host::wall_clock::report_clock_with;
use crate::instance::config::ContainerConfig;
pub use crate::instance::consumption::{Consumption, Fuel};
use crate::instance::container::Container;
pub use crate::instance::debugging::{Debugging, Profiler, profile_container};
pub use crate::instance::hang::StopCause;
pub use crate::instance::options::ContainerOptions;
pub use crate::instance::sizing::{Need, exec_memory, has_http_handler, has_reached_memory_limit, main_memory};
pub use crate::instance::start_error::StartFailure;
pub use crate::limits::file_threads::FileThreads;
use crate::limits::pod::Pod;
pub use crate::spec::conventions::{Conventions, InvalidOrder, Warning};
pub use crate::spec::privileges::{FilePrivileges, IdMap};

/// Returns the number of root directories that the engine has created on the disk since the last call.
pub fn take_new_roots(engine: &Engine) -> u32 {
    engine.0.scratch().take_new_roots()
}

/// Like [`Container::scratch_dirs`], but does not create the root of a container that has not changed it.
pub fn scratch_paths(container: &Container) -> &[std::path::PathBuf] {
    &container.0.scratch_dirs
}

/// Like [`Engine::create_attached`], or [`Engine::create`] without an attachment, with further options.
pub async fn create_container(
    engine: &Engine,
    config: ContainerConfig,
    attachment: Option<Attachment>,
    options: impl Into<ContainerOptions>,
    log: Log,
) -> Result<Container, StartError> {
    let attachment = attachment.unwrap_or_else(|| config.standalone_attachment());
    Container::create(engine.0.clone(), config, attachment, options.into(), log).await.map_err(StartError::from)
}

/// Makes the new containers of a pod use an existing share of the file threads.
pub fn set_file_threads(pod: &mut Pod, threads: FileThreads) {
    pod.file_threads = threads;
}

/// Returns whether a container's main process has ended. Its outcome follows when its files are closed.
pub fn has_exited(container: &Container) -> bool {
    container.0.context.has_exited.load(Ordering::Acquire) || container.outcome().is_some()
}

/// Returns the memory limit whose refusal of an allocation has ended a container, if any.
pub fn exceeded_limit(container: &Container) -> Option<MemoryLimit> {
    container.0.context.ended.borrow().as_ref()?.exceeded
}

/// Like [`Container::lines`], without the backtrace that the engine appends after a trap.
pub fn guest_lines(container: &Container) -> Vec<Line> {
    let end = container.0.context.backtrace_start.get().copied().unwrap_or(u64::MAX);
    container.lines().into_iter().filter(|line| line.seq < end).collect()
}

/// Returns whether a container has had its first time slice, or has exited.
pub fn had_first_slice(container: &Container) -> bool {
    container.0.context.first_slice.remaining().is_zero() || container.outcome().is_some()
}

/// Waits until [`had_first_slice`] is true, but not longer than `timeout`.
pub async fn wait_for_first_slice(container: &Container, timeout: std::time::Duration) {
    tokio::select! {
        () = container.0.context.first_slice.wait() => {}
        _ = container.wait() => {}
        () = tokio::time::sleep(timeout) => {}
    }
}

/// The result of the command `husk ready`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyFlag {
    /// The guest has last reported that it is ready.
    Ready,
    /// The guest has reported that it is not ready, or has not reported yet.
    NotReady,
    /// The guest does not import the function that reports readiness.
    NotImported,
}

/// Returns the result of a probe or a hook with the command `husk ready`, or `None` if the command needs an instance.
pub fn ready_flag(container: &Container, command: &[String]) -> Option<ReadyFlag> {
    container.reads_ready_flag(command).then(|| match container.ready() {
        Some(true) => ReadyFlag::Ready,
        _ if container.0.reports_readiness => ReadyFlag::NotReady,
        _ => ReadyFlag::NotImported,
    })
}

/// Records why a container is about to get its stop signal. If the cause is a probe, or if the container then has to be
/// killed, its log ends with the guest's backtrace.
pub fn set_stop_cause(container: &Container, cause: StopCause) {
    container.0.context.stop_cause.get_or_init(|| cause);
}

/// Appends a message of the node to a container's log.
pub fn log_message(container: &Container, message: &str) {
    container.0.stderr.log().end_lines();
    container.0.stderr.write(format!("husk: {message}\n").into());
}

/// Returns the sockets for an instance on a microcontroller, whose pod has the address `ip` on this node. The handles
/// differ from those of another `seed`.
pub fn remote_dialer(engine: &Engine, attachment: &Attachment, ip: std::net::Ipv4Addr, seed: u16) -> Dialer {
    crate::instance::network::remote_dialer(&engine.0, attachment, ip, seed)
}

/// Waits until a container has tried to connect to one of its TLS destinations. Only one caller is woken.
pub async fn tls_attempt(container: &Container) {
    match &container.0.context.interface.tls {
        Some(tls) => tls.attempted.notified().await,
        None => std::future::pending().await,
    }
}

/// Subscribes to the warnings of a container. The list only grows.
pub fn warnings(container: &Container) -> watch::Receiver<Vec<Warning>> {
    container.0.context.warnings.subscribe()
}

/// Adds a warning to the [`warnings`] of a container, unless it is already there.
pub fn warn_once(container: &Container, reason: &'static str, message: String) {
    container.0.context.warnings.add(reason, message);
}

/// Returns whether a guest listens on this TCP port of a pod, and has bound it to localhost only.
pub fn is_localhost_only(container: &Container, address: std::net::SocketAddrV4) -> bool {
    container.0.context.engine.ports().get(Protocol::Tcp, address).is_some_and(|port| port.inbox.is_none())
}
