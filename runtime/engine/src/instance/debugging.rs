//! The debugging aids of `husk run`: source lines in backtraces, and CPU profiles.
//!
//! The engine regains control of a busy guest whenever it reports fuel. A sample is taken at the first report after each
//! [`INTERVAL`] of CPU time. Other host calls would attribute the preceding computation to the function that makes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use wasmtime::{CallHook, StoreContextMut, WasmBacktrace};

use crate::host::guest::{Guest, StateView as _};
use crate::instance::backtrace::function_name;
use crate::instance::container::Container;
use crate::limits::cpu_clock::thread_cpu_time;

/// CPU time between two samples of a container.
const INTERVAL: Duration = Duration::from_millis(1);
/// Name of the outermost frame of a stack that is too deep to be captured.
const TRUNCATED: &str = "(outer frames omitted)";

/// A receiver of the call stacks of running guests.
pub trait Profiler: Send + Sync + 'static {
    /// Records that a container has spent CPU time in a stack of demangled functions, outermost first. It is called on
    /// the guest's thread.
    fn record(&self, container: &str, stack: Vec<String>, time: Duration);
}

/// The settings of an engine that debugs its guests.
#[derive(Clone)]
pub struct Debugging {
    /// The receiver of samples from the containers that [`Container::profile_as`] names.
    pub profiler: Option<Arc<dyn Profiler>>,
}

impl Container {
    /// Reports the samples of a container under `name`, if its engine has a profiler. The container must not have started.
    pub fn profile_as(&self, name: String) {
        let context = &self.0.context;
        if let Some(profiler) = context.engine.debugging.as_ref().and_then(|debugging| debugging.profiler.clone()) {
            context.profile.get_or_init(|| Arc::new(ContainerProfile { profiler, name, unsampled: AtomicU64::new(0) }));
        }
    }
}

/// The profiling state that the instances of a container share.
pub(crate) struct ContainerProfile {
    profiler: Arc<dyn Profiler>,
    name: String,
    /// CPU time since the last sample, in nanoseconds. One instance of an HTTP handler rarely runs for a whole interval.
    unsampled: AtomicU64,
}

impl std::fmt::Debug for ContainerProfile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ContainerProfile").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Samples one instance. Its fields are atomic only because wasmtime shares the call hook.
pub(crate) struct Sampler {
    profile: Arc<ContainerProfile>,
    /// The thread's CPU time when the guest last got control, in nanoseconds. `u64::MAX` while the host has control.
    resumed_at: AtomicU64,
    /// The fuel that the instance had reported at its previous host call.
    fuel: AtomicU64,
}

impl Sampler {
    pub(crate) fn new(profile: Arc<ContainerProfile>) -> Self {
        Self { profile, resumed_at: AtomicU64::new(u64::MAX), fuel: AtomicU64::new(0) }
    }

    /// Handles a transition between guest and host. A guest changes threads only during a host call.
    pub(crate) fn on_call(&self, store: &StoreContextMut<'_, Guest>, hook: CallHook) {
        let now = || thread_cpu_time().as_nanos() as u64;
        if hook.entering_host() {
            let used = now().saturating_sub(self.resumed_at.swap(u64::MAX, Ordering::Relaxed));
            self.profile.unsampled.fetch_add(used, Ordering::Relaxed);
            return;
        }

        if matches!(hook, CallHook::ReturningFromHost) {
            self.sample_if_due(store);
        }
        self.resumed_at.store(now(), Ordering::Relaxed);
    }

    fn sample_if_due(&self, store: &StoreContextMut<'_, Guest>) {
        // With wasmtime's counter, a report cannot be told from other host calls.
        let reported = store.data().state().meter.fuel.as_ref().map(|account| account.reported());
        if reported.is_some_and(|fuel| self.fuel.swap(fuel, Ordering::Relaxed) == fuel) {
            return;
        }

        let take = |time: u64| (Duration::from_nanos(time) >= INTERVAL).then_some(0);
        let Ok(time) = self.profile.unsampled.try_update(Ordering::Relaxed, Ordering::Relaxed, take) else { return };

        // Husk's counter reports from a function that the rewrite has added.
        let backtrace = WasmBacktrace::capture(store);
        let frames = backtrace.frames().iter().skip(usize::from(reported.is_some()));
        let truncated = (backtrace.frames().len() >= husk_compiler::MAX_FRAMES.get()).then(|| TRUNCATED.to_owned());
        let stack = truncated.into_iter().chain(frames.rev().map(function_name)).collect();
        self.profile.profiler.record(&self.profile.name, stack, Duration::from_nanos(time));
    }
}
