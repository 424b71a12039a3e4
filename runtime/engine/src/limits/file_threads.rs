//! A pod's share of the threads that make file system calls.
//!
//! A call on a volume may never return, and cannot be interrupted. It therefore runs on a [`worker`] that does nothing else
//! meanwhile, and counts towards the pod's share until it returns, even if its caller has stopped waiting.

#[cfg(test)]
mod tests;
mod worker;

use std::any::Any;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use husk_util::internal::task::{BoxFuture, erase, restore, spawn, spawn_blocking_on};
use husk_util::internal::trim_stack_if_due;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use self::worker::Worker;
use crate::limits::cpu_clock::thread_cpu_time;
use crate::limits::scheduler::SchedEntity;
use crate::limits::threads::FILE_THREAD;
use crate::spec::owner::Owner;

/// Maximum number of calls that a pod has in progress.
const MAX_CALLS: usize = 4;
/// Time for which a permit is kept for a caller that has waited for it.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);

type Output = Box<dyn Any + Send>;

/// Access to a pod's share of the file threads. The default is a new share, with the agent's credentials.
#[derive(Clone, Debug)]
pub struct FileThreads(Arc<Caller>);

#[derive(Clone, Debug)]
struct Caller {
    permits: Arc<Semaphore>,
    /// Number of files that the pod's instances have left open at their end, and that are not closed yet.
    closing: Arc<AtomicUsize>,
    owner: Option<Arc<Owner>>,
    /// The container that is charged for the CPU time.
    cpu: Weak<SchedEntity>,
}

impl Default for FileThreads {
    fn default() -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CALLS));
        Self(Arc::new(Caller { permits, closing: Arc::default(), owner: None, cpu: Weak::new() }))
    }
}

impl FileThreads {
    /// Returns access to the same share for one instance of a container.
    pub(crate) fn for_instance(&self, owner: Option<Arc<Owner>>, cpu: &Arc<SchedEntity>) -> Self {
        Self(Arc::new(Caller { owner, cpu: Arc::downgrade(cpu), ..Caller::clone(&self.0) }))
    }

    /// Returns the number of calls that the pod has in progress.
    pub fn calls(&self) -> usize {
        MAX_CALLS - self.0.permits.available_permits()
    }

    /// Returns whether this value has clones, or calls in progress.
    pub(crate) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(crate) fn closing(&self) -> &AtomicUsize {
        &self.0.closing
    }

    /// Runs blocking work. Dropping the future cancels the work, unless it has started.
    pub fn run<T, F>(&self, work: F) -> impl Future<Output = T> + use<T, F>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let working = self.clone().run_erased(erase(work));
        async { restore(resume_panic(working.await)) }
    }

    /// Like [`run`](Self::run), but a panic of the work is an error.
    pub async fn try_run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
        self.clone().run_erased(erase(work)).await.map(restore)
    }

    fn run_erased(self, work: Box<dyn FnOnce() -> Output + Send>) -> BoxFuture<'static, Result<Output, JoinError>> {
        Box::pin(async move {
            // Only work with the agent's credentials can reach the agent's runtime.
            let runtime = Handle::try_current().ok().filter(|_| self.0.owner.is_none());
            let lease = self.lease().await;
            let worker = lease.worker.clone();

            let working = spawn_blocking_on(worker.handle(), move || {
                let _entered = runtime.as_ref().map(Handle::enter);
                let output = work();
                lease.finish();
                output
            });
            working.await
        })
    }

    /// Runs a function of wasmtime-wasi on open files, so that its blocking work uses this share.
    ///
    /// The function must not spawn tasks or depend on Tokio's timers, because nothing drives a worker's runtime.
    pub(crate) async fn forward<T: Send>(&self, call: impl Future<Output = T> + Send) -> T {
        let mut call = pin!(call);
        let mut output = None;
        self.forward_erased(&mut |context| call.as_mut().poll(context).map(|value| output = Some(value))).await;
        output.expect("the call is ready")
    }

    fn forward_erased<'a>(
        &'a self,
        poll: &'a mut (dyn FnMut(&mut Context<'_>) -> Poll<()> + Send),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            // A timer that the call has created must not outlive its runtime.
            let mut used: Vec<Arc<Worker>> = Vec::new();
            let mut leasing: Option<BoxFuture<'_, Lease>> = None;

            poll_fn(|context| {
                let lease = std::task::ready!(Pin::new(leasing.get_or_insert_with(|| self.lease())).poll(context));
                leasing = None;

                let worker = lease.worker.clone();
                let entered = worker.handle().enter();
                let progress = poll(context);
                drop(entered);

                // The worker ends the lease after the work that this poll has queued. A later poll that completes the call
                // only collects a result.
                if progress.is_pending() || used.is_empty() {
                    drop(spawn_blocking_on(worker.handle(), move || lease.finish()));
                    used.retain(|known| !Arc::ptr_eq(known, &worker));
                    used.push(worker);
                }
                progress
            })
            .await;
        })
    }

    fn lease(&self) -> BoxFuture<'_, Lease> {
        Box::pin(async move {
            let mut permit = self.0.permits.clone().try_acquire_owned().ok();
            while permit.is_none() {
                permit = self.wait_for_permit().await;
            }
            Lease { worker: Worker::take(self.0.owner.as_ref()).await, caller: self.clone(), _permit: permit }
        })
    }

    /// Waits for a permit, and returns `None` if the offer has expired.
    ///
    /// The caller may not be polled for a long time: its container may be throttled, or another of its tasks may be in a
    /// blocking call, which may need a permit too. A separate task therefore waits in the semaphore's queue.
    async fn wait_for_permit(&self) -> Option<OwnedSemaphorePermit> {
        let offer = Arc::new(Offer::default());
        let offered = offer.clone();
        let permits = self.0.permits.clone();
        let _waiting = AbortOnDropJoinHandle::from(spawn(async move {
            offered.replace(permits.acquire_owned().await.ok());
            offered.made.notify_one();
            tokio::time::sleep(OFFER_TIMEOUT).await;
            offered.replace(None);
        }));

        offer.made.notified().await;
        offer.replace(None)
    }
}

#[derive(Default)]
struct Offer {
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    made: Notify,
}

impl Offer {
    fn replace(&self, permit: Option<OwnedSemaphorePermit>) -> Option<OwnedSemaphorePermit> {
        std::mem::replace(&mut self.permit.lock().unwrap_or_else(PoisonError::into_inner), permit)
    }
}

/// The exclusive use of a worker, within a pod's share.
struct Lease {
    worker: Arc<Worker>,
    caller: FileThreads,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Lease {
    /// Charges the CPU time of the calling thread, which is the worker's, and ends the lease.
    fn finish(self) {
        thread_local! {
            static CHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        }

        let total = thread_cpu_time();
        let used = total.saturating_sub(CHARGED.replace(total));
        if let Some(container) = self.caller.0.cpu.upgrade() {
            container.charge(used);
        }
        trim_stack_if_due();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.worker.clone().release();
    }
}

fn resume_panic(result: Result<Output, JoinError>) -> Output {
    result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Panics in a debug build, unless the caller runs on a file thread.
#[track_caller]
pub(crate) fn assert_file_thread() {
    debug_assert_eq!(std::thread::current().name(), Some(FILE_THREAD), "only a file thread may use a pod's files");
}
