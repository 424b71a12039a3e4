//! The threads that run guests and their file system calls.

use std::io;

use tokio::runtime::{Builder, Handle, Runtime};

/// Nice value of guest threads, relative to the process: lower priority than the control plane, but higher than idle work.
const NICE: i32 = husk_compiler::job::NICE;

/// Number of task polls between checks of timers and sockets. A poll lasts up to a millisecond, so this bounds event
/// latency while guests are CPU-bound.
const EVENT_INTERVAL: u32 = 1;

/// Name of the threads that use the files of pods.
pub(super) const FILE_THREAD: &str = "pod-files";

/// A separate Tokio runtime for guests, so that the control plane never waits behind one.
#[derive(Debug)]
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    /// Starts a runtime with `workers` worker threads and on-demand blocking threads.
    pub(crate) fn start(workers: usize) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(workers).thread_name("guest").event_interval(EVENT_INTERVAL).enable_all();
        Self::build(builder.on_thread_unpark(super::cpu_clock::invalidate), Box::new(|| {}))
    }

    /// Creates a runtime that has only one blocking thread, which starts on demand and stops when it is idle.
    pub(super) fn for_files(
        on_start: impl Fn() + Send + Sync + 'static,
        on_stop: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.max_blocking_threads(1).thread_name(FILE_THREAD).enable_time().on_thread_stop(on_stop);
        Self::build(&mut builder, Box::new(on_start)).expect("a runtime without I/O opens nothing")
    }

    fn build(builder: &mut Builder, on_start: Box<dyn Fn() + Send + Sync>) -> io::Result<Self> {
        // A new thread inherits the value of its creator, which may be a guest thread, so the main thread is the base.
        let nice = rustix::process::getpriority_process(Some(rustix::process::getpid())).unwrap_or(0) + NICE;
        builder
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
