//! A pod's shares of the threads that make file system calls.
//!
//! A call on a volume may never return, and cannot be interrupted. It therefore runs on a [`worker`] that does nothing else
//! meanwhile, and counts towards the volume's [`Share`] until it returns, even if its caller has stopped waiting.

mod running;
mod share;
#[cfg(test)]
mod tests;
mod worker;

use std::any::Any;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use husk_util::task::{BoxFuture, erase, restore, spawn, spawn_blocking_on};
use husk_util::trim_stack_if_due;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::JoinError;
use wasmtime_wasi::runtime::AbortOnDropJoinHandle;

use self::running::Running;
pub(crate) use self::running::enter;
pub(crate) use self::share::Share;
use self::share::Shares;
use self::worker::Worker;
use crate::limits::cpu_clock::thread_cpu_time;
use crate::limits::scheduler::SchedEntity;
use crate::limits::threads::FILE_THREAD;
use crate::spec::owner::Owner;

/// Time for which a permit is kept for a caller that has waited for it.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);

type Output = Box<dyn Any + Send>;

/// Access to one of a pod's shares of the file threads. The default belongs to a new pod and has the agent's credentials.
/// Its share is for the work that sets up the pod.
#[derive(Clone, Debug, Default)]
pub struct FileThreads {
    caller: Arc<Caller>,
    share: Share,
}

#[derive(Clone, Debug, Default)]
struct Caller {
    pod: Arc<Shares>,
    /// Number of files that the container's instances have left open, and that are not closed yet.
    closing: Arc<AtomicUsize>,
    owner: Option<Arc<Owner>>,
    /// The container that is charged for the CPU time.
    cpu: Weak<SchedEntity>,
}

impl FileThreads {
    /// Returns access to the same share for a new container.
    pub(crate) fn for_container(&self) -> Self {
        let caller = Caller { closing: Arc::default(), ..Caller::clone(&self.caller) };
        Self { caller: Arc::new(caller), share: self.share.clone() }
    }

    /// Returns access to a share for one instance of a container.
    pub(crate) fn for_instance(&self, share: &Share, owner: Option<Arc<Owner>>, cpu: &Arc<SchedEntity>) -> Self {
        let caller = Caller { owner, cpu: Arc::downgrade(cpu), ..Caller::clone(&self.caller) };
        Self { caller: Arc::new(caller), share: share.clone() }
    }

    /// Returns the same caller's access to another share.
    pub(crate) fn with_share(&self, share: &Share) -> Self {
        Self { caller: self.caller.clone(), share: share.clone() }
    }

    pub(crate) fn share(&self) -> &Share {
        &self.share
    }

    /// Returns the pod's share for the volume whose root has this device and inode number.
    pub(crate) fn share_for_volume(&self, device: u64, inode: u64) -> Share {
        self.caller.pod.for_volume(device, inode)
    }

    /// Returns the number of calls that the pod has in progress.
    pub fn calls(&self) -> usize {
        self.caller.pod.calls.load(Ordering::Relaxed)
    }

    /// Returns whether a new call would have to wait.
    pub(crate) fn is_full(&self) -> bool {
        self.share.0.available_permits() == 0
    }

    /// Returns whether this value has clones in any share, or calls in progress.
    pub(crate) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.caller) > 1
    }

    pub(crate) fn closing(&self) -> &AtomicUsize {
        &self.caller.closing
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

    /// Like [`run`](Self::run), for work that may [`enter`] other shares. It is repeated if one of them is full.
    pub(crate) fn run_across<T, F>(self, mut work: F) -> impl Future<Output = T> + use<T, F>
    where
        T: Send + 'static,
        F: FnMut() -> T + Send + 'static,
    {
        let working = self.run_across_erased(Box::new(move || Box::new(work())));
        async { restore(working.await) }
    }

    fn run_across_erased(mut self, mut work: Box<dyn FnMut() -> Output + Send>) -> BoxFuture<'static, Output> {
        Box::pin(async move {
            let mut known_steps = 0;
            loop {
                let attempt = self.run(move || {
                    running::repeat(known_steps);
                    let output = work();
                    running::blocked().map_or(Ok(output), |blocked| Err((work, blocked)))
                });
                let (unfinished, blocked) = match attempt.await {
                    Ok(output) => return output,
                    Err(interrupted) => interrupted,
                };

                work = unfinished;
                known_steps = blocked.steps;
                self.share = blocked.share;
            }
        })
    }

    fn run_erased(self, work: Box<dyn FnOnce() -> Output + Send>) -> BoxFuture<'static, Result<Output, JoinError>> {
        Box::pin(async move {
            // Only work with the agent's credentials can reach the agent's runtime.
            let runtime = Handle::try_current().ok().filter(|_| self.caller.owner.is_none());
            let lease = self.lease().await;
            let worker = lease.worker.clone();

            let working = spawn_blocking_on(worker.handle(), move || {
                let _entered = runtime.as_ref().map(Handle::enter);
                let _running = Running::start(lease);
                work()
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
            let mut permit = self.share.0.clone().try_acquire_owned().ok();
            while permit.is_none() {
                permit = self.wait_for_permit().await;
            }

            let worker = Worker::take(self.caller.owner.as_ref()).await;
            self.caller.pod.calls.fetch_add(1, Ordering::Relaxed);
            Lease { worker, threads: self.clone(), permit }
        })
    }

    /// Waits for a permit, and returns `None` if the offer has expired.
    ///
    /// The caller may not be polled for a long time: its container may be throttled, or another of its tasks may be in a
    /// blocking call, which may need a permit too. A separate task therefore waits in the semaphore's queue.
    async fn wait_for_permit(&self) -> Option<OwnedSemaphorePermit> {
        let offer = Arc::new(Offer::default());
        let offered = offer.clone();
        let permits = self.share.0.clone();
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

/// The exclusive use of a worker, within a share.
struct Lease {
    worker: Arc<Worker>,
    threads: FileThreads,
    permit: Option<OwnedSemaphorePermit>,
}

impl Lease {
    /// Charges the CPU time of the calling thread, which is the worker's, and ends the lease.
    fn finish(self) {
        thread_local! {
            static CHARGED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        }

        let total = thread_cpu_time();
        let used = total.saturating_sub(CHARGED.replace(total));
        if let Some(container) = self.threads.caller.cpu.upgrade() {
            container.charge(used);
        }
        trim_stack_if_due();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.worker.clone().release();
        self.threads.caller.pod.calls.fetch_sub(1, Ordering::Relaxed);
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
