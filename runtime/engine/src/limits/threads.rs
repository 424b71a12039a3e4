//! The thread pool that runs guests.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of guest threads, relative to the process: lower priority than the control plane, but higher than idle work.
const NICE: i32 = husk_compiler::job::NICE;

/// Number of task polls between checks of timers and sockets. A poll lasts up to a millisecond, so this bounds event
/// latency while guests are CPU-bound.
const EVENT_INTERVAL: u32 = 1;

/// A separate Tokio runtime for guests, so that the control plane never waits behind one.
#[derive(Debug)]
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    /// Starts a runtime with `workers` worker threads and on-demand blocking threads. Every thread runs the given hook
    /// when it starts.
    pub(crate) fn start(workers: usize, on_start: impl Fn() + Send + Sync + 'static) -> io::Result<Self> {
        // A new thread inherits the value of its creator, which may be a guest thread, so the main thread is the base.
        let nice = rustix::process::getpriority_process(Some(rustix::process::getpid())).unwrap_or(0) + NICE;
        Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name("guest")
            .event_interval(EVENT_INTERVAL)
            .enable_all()
            .on_thread_unpark(super::cpu_clock::invalidate)
            .on_thread_start(move || {
                // On Linux this affects only the calling thread. If it is not permitted, guests run at the agent's
                // priority.
                if let Err(error) = rustix::process::setpriority_process(None, nice) {
                    tracing::debug!("guest thread keeps its priority: {error}");
                }
                on_start();
            })
            .build()
            .map(|runtime| Self(Some(runtime)))
    }

    pub(crate) fn handle(&self) -> &Handle {
        // The runtime is only taken in `drop`.
        self.0.as_ref().map(Runtime::handle).expect("threads live as long as the engine")
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Do not wait: a thread may be stuck in a guest's file read that never returns.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
