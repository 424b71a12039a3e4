//! Admits requests as far as the container's concurrency and free memory allow, and queues the others.
//!
//! The memory that a request will use is unknown, and a request that exceeds the limit is killed. Each request is
//! therefore expected to grow as large as recent ones did, but only for [`GROWTH_PERIOD`]. After that, it counts with the
//! memory that it has, so a stream or a long poll does not block the server.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::limits::account::Account;

/// Maximum time that a request waits for admission.
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which memory is kept free for the growth of a request. It must be shorter than [`QUEUE_TIMEOUT`].
const GROWTH_PERIOD: Duration = Duration::from_secs(5);
/// Interval at which the first waiting request checks for memory that was not released by another request.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes that a probe needs in addition to a new instance.
const PROBE_HEADROOM: u64 = 512 << 10;
/// Bytes that requests leave free for further connections.
const CONNECTION_HEADROOM: u64 = 512 << 10;

/// The origin of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Client,
    /// One probe at a time skips the queue, so that slow clients cannot get the container restarted.
    Probe,
}

/// The running requests and the idle instances of one container. `I` is the type of an instance.
pub(super) struct Admission<I> {
    memory: Arc<Account>,
    concurrency: usize,
    state: Mutex<State<I>>,
    /// Whether the first request in the queue waits for room. New requests join the queue only then, because under a
    /// steady load it would otherwise never empty.
    is_full: AtomicBool,
    /// Held by the first request in the queue.
    queue: tokio::sync::Mutex<()>,
    /// Held by the probe that has skipped the queue.
    bypass: tokio::sync::Mutex<()>,
    finished: Notify,
}

struct State<I> {
    running: usize,
    /// Start times of the running requests that are within their growth period, oldest first.
    growing: VecDeque<Instant>,
    /// Size of a new instance, in bytes.
    initial: u64,
    /// Recent peak size of an instance, in bytes. It follows an increase at once and a decrease slowly.
    peak: u64,
    /// Instances that may handle another request, with their sizes.
    idle: Vec<(I, u64)>,
}

/// The right to run one request.
pub(super) struct Permit<'a, I> {
    admission: &'a Admission<I>,
    started: Instant,
    /// An idle instance for the request. The instance that is here when the permit is dropped becomes idle.
    pub(super) instance: Option<I>,
    /// Size of the request's instance in bytes, once it is known.
    pub(super) size: u64,
    bypass: Option<tokio::sync::MutexGuard<'a, ()>>,
}

/// Clears [`Admission::is_full`] when it is dropped.
struct Waiting<'a>(&'a AtomicBool);

impl<I> Admission<I> {
    pub(super) fn new(memory: Arc<Account>, concurrency: usize) -> Self {
        let state = State { running: 0, growing: VecDeque::new(), initial: 0, peak: 0, idle: Vec::new() };
        Self {
            memory,
            concurrency,
            state: Mutex::new(state),
            is_full: AtomicBool::new(false),
            queue: tokio::sync::Mutex::default(),
            bypass: tokio::sync::Mutex::default(),
            finished: Notify::new(),
        }
    }

    /// Adds the container's first instance, which has not handled a request yet.
    pub(super) fn add_first(&self, instance: I, size: u64) {
        let mut state = self.state();
        state.initial = size;
        state.idle.push((instance, size));
    }

    /// Waits until a request may run. Returns `None` after [`QUEUE_TIMEOUT`].
    pub(super) async fn admit(&self, origin: Origin) -> Option<Permit<'_, I>> {
        if !self.is_full.load(Ordering::SeqCst)
            && let Some(permit) = self.try_admit()
        {
            return Some(permit);
        }

        // The box keeps the future of the usual request small.
        Box::pin(async {
            tokio::select! {
                biased;
                bypass = self.bypass.lock(), if origin == Origin::Probe => {
                    let mut permit = self.start(self.state(), Instant::now());
                    permit.bypass = Some(bypass);
                    Some(permit)
                }
                permit = timeout(QUEUE_TIMEOUT, self.wait_in_queue()) => permit.ok(),
            }
        })
        .await
    }

    /// Returns whether a connection of this size leaves the memory that concurrent requests keep free for a probe.
    pub(super) fn has_room_for_connection(&self, bytes: u64) -> bool {
        let state = self.state();
        state.running < 2 || self.memory.has_room(bytes + state.initial + PROBE_HEADROOM)
    }

    /// Releases the memory of the idle instances.
    pub(super) fn drop_idle(&self) {
        self.state().idle.clear();
    }

    /// Waits for the front of the queue, and stays there until the request is admitted.
    async fn wait_in_queue(&self) -> Permit<'_, I> {
        let _front = self.queue.lock().await;
        self.is_full.store(true, Ordering::SeqCst);
        let _waiting = Waiting(&self.is_full);

        loop {
            if let Some(permit) = self.try_admit() {
                return permit;
            }
            let _ = timeout(RETRY_INTERVAL, self.finished.notified()).await;
        }
    }

    fn try_admit(&self) -> Option<Permit<'_, I>> {
        let now = Instant::now();
        let mut state = self.state();
        if state.running >= self.concurrency {
            return None;
        }

        while state.growing.front().is_some_and(|started| now - *started >= GROWTH_PERIOD) {
            // Long requests correct the estimate too, or it would stay high for as long as none ends.
            let average = self.memory.usage().used / state.running as u64;
            state.peak = average.clamp(state.peak / 2, state.peak);
            state.growing.pop_front();
        }

        // Waiting cannot help a request that is alone.
        while state.running > 0 && !self.memory.has_room(state.needed_memory()) {
            if state.idle.len() < 2 {
                return None;
            }
            state.idle.remove(0);
        }
        Some(self.start(state, now))
    }

    fn start(&self, mut state: MutexGuard<'_, State<I>>, started: Instant) -> Permit<'_, I> {
        state.running += 1;
        state.growing.push_back(started);

        let (instance, size) = state.idle.pop().unzip();
        Permit { admission: self, started, instance, size: size.unwrap_or(0), bypass: None }
    }

    fn state(&self) -> MutexGuard<'_, State<I>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<I> State<I> {
    /// Returns the bytes that must be free to admit another request.
    fn needed_memory(&self) -> u64 {
        let for_requests = match self.growing.len() as u64 {
            // No request is about to release memory, so the new one gets what there is.
            0 => self.initial,
            growing => (growing + 1) * self.peak.max(self.initial),
        };
        let reused = self.idle.last().map_or(0, |(_, size)| *size);

        for_requests.saturating_sub(reused) + self.initial + PROBE_HEADROOM + CONNECTION_HEADROOM
    }
}

impl<I> Drop for Permit<'_, I> {
    fn drop(&mut self) {
        let mut state = self.admission.state();
        state.running -= 1;
        if let Some(index) = state.growing.iter().position(|started| *started == self.started) {
            state.growing.remove(index);
        }
        state.peak = self.size.max(state.peak - state.peak / 16);
        state.idle.extend(self.instance.take().map(|instance| (instance, self.size)));
        drop(state);

        if self.admission.is_full.load(Ordering::SeqCst) {
            self.admission.finished.notify_one();
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;
    use tokio::time::sleep;

    use super::*;
    use crate::limits::account::Charge;

    const MIB: u64 = 1 << 20;
    const HOUR: u64 = 3600;

    type Server = Arc<Admission<Charge>>;

    /// Returns a server with 32 MiB, whose instances start with 1 MiB.
    fn server() -> Server {
        let admission = Admission::new(Arc::new(Account::for_node(Some(32 * MIB))), 100);
        admission.add_first(Charge::new(admission.memory.clone()), MIB);
        admission.drop_idle();
        Arc::new(admission)
    }

    /// Runs a request that grows to `mib` after a second, holds that for `seconds`, and returns its status.
    async fn request(server: Server, origin: Origin, mib: u64, seconds: u64) -> u16 {
        let Some(mut permit) = server.admit(origin).await else { return 503 };
        let mut instance = Charge::new(server.memory.clone());

        for (size, seconds) in [(MIB, 1), (mib * MIB, seconds)] {
            if instance.set(size).is_err() {
                return 500;
            }
            permit.size = size;
            sleep(Duration::from_secs(seconds)).await;
        }
        200
    }

    fn burst(server: &Server, count: usize, mib: u64, seconds: u64) -> JoinSet<u16> {
        (0..count).map(|_| request(server.clone(), Origin::Client, mib, seconds)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn streams_and_a_large_request_do_not_block_small_ones() {
        for (streams, stream_mib, large_mib) in [(1, 1, 8), (1, 1, 30), (10, 1, 20), (1, 20, 8)] {
            let server = server();
            let _streams = burst(&server, streams, stream_mib, HOUR);

            assert_eq!(burst(&server, 1, large_mib, 0).join_all().await, [200]);
            assert_eq!(burst(&server, 4, 1, 0).join_all().await, [200; 4], "{streams} {stream_mib} {large_mib}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_polls_are_admitted_after_a_large_request() {
        let server = server();
        burst(&server, 1, 8, 0).join_all().await;
        assert_eq!(burst(&server, 12, 1, HOUR).join_all().await, [200; 12]);
    }

    #[tokio::test(start_paused = true)]
    async fn large_requests_wait_for_each_other() {
        let server = server();
        burst(&server, 1, 9, 0).join_all().await;
        assert_eq!(burst(&server, 8, 9, 1).join_all().await, [200; 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn full_server_has_room_for_a_probe() {
        let server = server();
        let mut streams = Vec::new();
        for _ in 0..40 {
            streams.push(burst(&server, 1, 1, HOUR));
            sleep(QUEUE_TIMEOUT).await;
        }

        assert_eq!(server.memory.usage().used, 30 * MIB);
        assert!(!server.has_room_for_connection(MIB));
        assert_eq!(request(server.clone(), Origin::Client, 1, 0).await, 503);
        assert_eq!(request(server.clone(), Origin::Probe, 1, 0).await, 200);

        drop(streams);
        assert_eq!(request(server, Origin::Client, 1, 0).await, 200);
    }
}
