//! The pool of file threads, which all pods of the process share.
//!
//! wasmtime-wasi passes its calls to the blocking threads of the current Tokio runtime. Each worker is therefore a runtime
//! of its own, with one blocking thread, no other thread and no descriptor. That runtime is also the current one on the
//! thread itself, so work that the thread spawns cannot start a second thread, which would inherit its credentials.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use husk_util::task::spawn_blocking_on;
use tokio::runtime::Handle;

use crate::limits::owner::{is_switched, switch_to, try_thread};
use crate::limits::threads::Threads;
use crate::spec::owner::Owner;

/// Interval between two attempts to get a worker while the process cannot start threads.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The workers that have no call. The last is used first, so that the others reach Tokio's idle timeout.
static IDLE: Mutex<Vec<Arc<Worker>>> = Mutex::new(Vec::new());

/// A thread that has the credentials of one owner, or of the agent, and runs calls in order.
pub(super) struct Worker {
    owner: Option<Arc<Owner>>,
    thread: Threads,
}

impl Worker {
    /// Takes a worker out of the pool, or starts one.
    pub(super) async fn take(owner: Option<&Arc<Owner>>) -> Arc<Self> {
        assert!(!is_switched(), "a thread with a container's user must start no thread");

        loop {
            if let Some(worker) = remove_idle(&|worker| worker.owner.as_ref() == owner) {
                return worker;
            }
            // Tokio panics if it cannot start a thread.
            if try_thread(None).is_ok() {
                return Self::start(owner.cloned());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    fn start(owner: Option<Arc<Owner>>) -> Arc<Self> {
        let worker = Arc::new_cyclic(|this: &Weak<Self>| {
            let this = this.clone();
            let credentials = owner.clone();
            let on_start = move || credentials.iter().cloned().for_each(switch_to);
            let on_stop = move || drop(remove_idle(&|worker| std::ptr::eq(worker, this.as_ptr())));
            Self { owner, thread: Threads::for_files(on_start, on_stop) }
        });

        // A worker without a thread would never leave the pool.
        drop(spawn_blocking_on(worker.handle(), || {}));
        worker
    }

    pub(super) fn handle(&self) -> &Handle {
        self.thread.handle()
    }

    /// Returns the worker to the pool. Its calls must have ended.
    pub(super) fn release(self: Arc<Self>) {
        idle().push(self);
    }
}

fn remove_idle(is_wanted: &dyn Fn(&Worker) -> bool) -> Option<Arc<Worker>> {
    let mut idle = idle();
    let index = idle.iter().rposition(|worker| is_wanted(worker))?;
    Some(idle.remove(index))
}

fn idle() -> MutexGuard<'static, Vec<Arc<Worker>>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}
