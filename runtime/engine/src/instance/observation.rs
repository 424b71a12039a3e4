//! The methods with which the kubelet follows a container.

use std::sync::atomic::Ordering;

use husk_core::shortage::MemoryLimit;
use tokio::sync::watch;

use crate::host::net::Protocol;
use crate::host::stdio::Sink as _;
use crate::host::stdio::log::Line;
use crate::instance::container::Container;
use crate::instance::hang::StopCause;
use crate::limits::account::Counted;
use crate::spec::conventions::Warning;

impl Container {
    /// Like [`Container::scratch_dirs`], but does not create the root of a container that has not changed it.
    pub fn scratch_paths(&self) -> &[std::path::PathBuf] {
        &self.0.scratch_dirs
    }

    /// Returns whether a container's main process has ended. Its outcome follows when its files are closed.
    pub fn has_exited(&self) -> bool {
        self.0.context.has_exited.load(Ordering::Acquire) || self.outcome().is_some()
    }

    /// Returns the memory limit whose refusal of an allocation has ended a container, if any.
    pub fn exceeded_limit(&self) -> Option<MemoryLimit> {
        self.0.context.ended.borrow().as_ref()?.exceeded
    }

    /// Like [`Container::lines`], without the backtrace that the engine appends after a trap.
    pub fn guest_lines(&self) -> Vec<Line> {
        let end = self.0.context.backtrace_start.get().copied().unwrap_or(u64::MAX);
        self.lines().into_iter().filter(|line| line.seq < end).collect()
    }

    /// Returns whether a container has had its first time slice, or has exited.
    pub fn had_first_slice(&self) -> bool {
        self.0.context.first_slice.remaining().is_zero() || self.outcome().is_some()
    }

    /// Waits until [`had_first_slice`](Self::had_first_slice) is true, but not longer than `timeout`.
    pub async fn wait_for_first_slice(&self, timeout: std::time::Duration) {
        tokio::select! {
            () = self.0.context.first_slice.wait() => {}
            _ = self.wait() => {}
            () = tokio::time::sleep(timeout) => {}
        }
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

impl Container {
    /// Returns the result of a probe or a hook with the command `husk ready`, or `None` if the command needs an instance.
    pub fn ready_flag(&self, command: &[String]) -> Option<ReadyFlag> {
        self.reads_ready_flag(command).then(|| match self.ready() {
            Some(true) => ReadyFlag::Ready,
            _ if self.0.reports_readiness => ReadyFlag::NotReady,
            _ => ReadyFlag::NotImported,
        })
    }

    /// Records why a container is about to get its stop signal. If the cause is a probe, or if the container then has to be
    /// killed, its log ends with the guest's backtrace.
    pub fn set_stop_cause(&self, cause: StopCause) {
        self.0.context.stop_cause.get_or_init(|| cause);
    }

    /// Appends a message of the node to a container's log.
    pub fn log_message(&self, message: &str) {
        self.0.stderr.log().end_lines();
        self.0.stderr.write(format!("husk: {message}\n").into());
    }

    /// Waits until a container has tried to connect to one of its TLS destinations. Only one caller is woken.
    pub async fn tls_attempt(&self) {
        match &self.0.context.interface.tls {
            Some(tls) => tls.attempted.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Subscribes to the warnings of a container. The list only grows.
    pub fn warnings(&self) -> watch::Receiver<Vec<Warning>> {
        self.0.context.warnings.subscribe()
    }

    /// Adds a warning to the [`warnings`](Self::warnings) of a container, unless it is already there.
    pub fn warn_once(&self, reason: &'static str, message: String) {
        self.0.context.warnings.add(reason, message);
    }

    /// Returns whether a guest listens on this TCP port of a pod, and has bound it to localhost only.
    pub fn is_localhost_only(&self, address: std::net::SocketAddrV4) -> bool {
        self.0.context.engine.ports().get(Protocol::Tcp, address).is_some_and(|port| port.inbox.is_none())
    }

    /// Returns the number of handles or linear memories of all instances.
    pub fn count(&self, counted: Counted) -> u64 {
        self.0.context.memory.count(counted)
    }
}
