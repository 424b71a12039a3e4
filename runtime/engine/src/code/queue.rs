//! The queue of compilations. It measures the compilers, and applies [`Compilation::turn`].

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use husk_core::compilation::{Compilation, Entitlement, Progress, Room, Turn};
use husk_core::eviction::Observation;
use husk_core::io::InstanceRef;
use husk_core::shortage::{Shared, Supply};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::usage::{CompilerUsage, Ledger, Sample};
use crate::limits::account::Account;

/// Interval between measurements while a compiler runs.
const RUNNING_INTERVAL: Duration = Duration::from_millis(50);
/// Interval at which a waiting compilation checks the memory.
const WAITING_INTERVAL: Duration = Duration::from_millis(250);
/// Time that the kernel gets to free the memory of a stopped compiler, before the next one is stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a measurement may still include the memory of a compiler that has ended.
const RELEASE_TIME: Duration = Duration::from_secs(2);
/// Maximum wait for the kubelet to make room.
const ROOM_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after which a module is tried with any more memory than its last attempt had, and not only with a quarter more.
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// Time for which no container is killed for a module, after that has been in vain.
const ROOM_DELAY: Duration = Duration::from_secs(3600);

/// The pod for which a module is compiled.
#[derive(Debug, Default)]
pub struct Requester {
    /// The container that is charged, unless its pod is not on the node yet.
    pub instance: Option<InstanceRef>,
    /// The pod's priority.
    pub priority: i32,
    /// The pod's claim on memory.
    pub entitlement: Entitlement,
    /// The pod's CPU limit, in millicores.
    pub cpu_limit: Option<u64>,
}

/// A function that measures the machine's memory.
pub(crate) type Gauge = fn() -> Option<Observation>;

/// The result of the attempts to compile a module that have run out of free memory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempts {
    /// The most memory that an attempt has held, in bytes. The module needs more.
    pub(crate) peak: u64,
    stopped_at: Option<Instant>,
    /// The time at which the compilation failed although containers had been killed for it.
    futile_at: Option<Instant>,
}

/// The reason why a compilation cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Halt {
    /// It must wait for another turn.
    Requeued,
    /// The node has no memory for it.
    NoMemory,
}

/// The state of the request for room, by a compilation that lacks memory.
#[derive(Clone, Copy, Debug)]
struct Demand {
    missing: u64,
    since: Instant,
}

/// A caller that waits for a module's code.
struct Entry {
    id: u64,
    module: [u8; 32],
    module_bytes: u64,
    requester: Arc<Requester>,
    /// The first in rank among the requesters of the module, which share one compilation.
    sponsor: Arc<Requester>,
    due: husk_core::Instant,
    /// `None` unless this caller compiles the module.
    progress: Option<Progress>,
    /// The ID of the compiler process, and its last sample.
    process: Option<(u32, Sample)>,
    /// The most memory that the current attempt has held.
    peak: u64,
    attempts: Attempts,
    demand: Option<Demand>,
    has_displaced_pods: bool,
    is_cancelled: bool,
}

impl Entry {
    /// Returns the memory of the compiler and of the agent's copy of the module.
    fn held(&self) -> u64 {
        self.process.map_or(0, |(_, sample)| sample.memory + self.module_bytes)
    }

    /// Returns the memory with which the next attempt starts. The agent and the compiler each hold the module.
    fn needed(&self) -> u64 {
        let is_recent = self.attempts.stopped_at.is_some_and(|at| at.elapsed() < RETRY_DELAY);
        if is_recent { self.wanted() } else { self.attempts.peak.max(2 * self.module_bytes) }
    }

    /// Returns the memory for which room is made. It grows geometrically, which bounds the number of attempts.
    fn wanted(&self) -> u64 {
        (self.attempts.peak + self.attempts.peak / 4).max(2 * self.module_bytes)
    }

    fn sample(&mut self, ledger: &mut Ledger) {
        let Some((id, last)) = &mut self.process else { return };
        let Some(sample) = Sample::read(*id) else { return };

        if let Some(instance) = &self.requester.instance {
            ledger.charge(instance, sample.cpu.saturating_sub(last.cpu), sample.memory);
        }
        *last = sample;
        self.peak = self.peak.max(self.held());
    }

    fn forget_process(&mut self, ledger: &mut Ledger) {
        if let (Some(_), Some(instance)) = (self.process.take(), &self.requester.instance) {
            ledger.charge(instance, Duration::ZERO, 0);
        }
    }
}

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    next_id: u64,
    /// The means to measure memory, and the hard eviction threshold.
    gauge: Option<(Gauge, u64)>,
    /// The peak memory of the compilers that have ended recently, and the time of the last end.
    released: Option<(u64, Instant)>,
    stopped_at: Option<Instant>,
    ledger: Ledger,
}

impl State {
    fn index(&self, id: u64) -> usize {
        self.entries.iter().position(|entry| entry.id == id).expect("an entry lasts as long as its ticket")
    }

    fn releasing(&self) -> u64 {
        self.released.filter(|(_, at)| at.elapsed() < RELEASE_TIME).map_or(0, |(bytes, _)| bytes)
    }

    fn update_sponsor(&mut self, module: &[u8; 32]) {
        let requesters = self.entries.iter().filter(|entry| entry.module == *module).map(|entry| &entry.requester);
        let Some(first) = requesters.max_by_key(|it| (it.priority, it.entitlement)).cloned() else { return };

        for entry in self.entries.iter_mut().filter(|entry| entry.module == *module) {
            entry.sponsor = first.clone();
        }
    }

    fn turn(&self, id: u64, slots: usize) -> Turn {
        let room = self.gauge.and_then(|(gauge, threshold)| {
            let supply = Supply { threshold, ..Supply::new(Shared::Memory, gauge()?) };
            Some(Room { supply, releasing: self.releasing() })
        });

        let mut all = Vec::new();
        let mut own = 0;
        for entry in &self.entries {
            let Some(progress) = entry.progress else { continue };
            let Requester { priority, entitlement, .. } = *entry.sponsor;
            if entry.id == id {
                own = all.len();
            }

            let progress = if entry.process.is_some() { Progress::Compiling } else { progress };
            let due = entry.due;
            all.push(Compilation { priority, entitlement, due, progress, held: entry.held(), needed: entry.needed() });
        }
        Compilation::turn(&all, own, slots, room)
    }

    /// Ends the current attempt of an entry.
    fn release(&mut self, index: usize) {
        let releasing = self.releasing();
        let entry = &mut self.entries[index];
        entry.forget_process(&mut self.ledger);

        let peak = std::mem::take(&mut entry.peak);
        if peak > 0 {
            entry.attempts.peak = entry.attempts.peak.max(peak);
            entry.attempts.stopped_at = Some(Instant::now());
            self.released = Some((peak.max(releasing), Instant::now()));
        }
    }
}

/// The compilations of an engine.
pub(crate) struct Queue {
    state: Mutex<State>,
    /// Notified when a turn may have changed.
    changed: Notify,
    /// Number of concurrent compilations of one priority.
    slots: usize,
    started: Instant,
    node: Arc<Account>,
    /// The runtime for timers, which the caller's may lack.
    threads: Handle,
}

impl Queue {
    pub(crate) fn new(slots: usize, node: Arc<Account>, threads: Handle) -> Arc<Self> {
        let started = Instant::now();
        Arc::new(Self { state: Mutex::default(), changed: Notify::new(), slots, started, node, threads })
    }

    /// Registers a caller that needs the code of a module.
    pub(crate) fn join(self: &Arc<Self>, module: [u8; 32], module_bytes: u64, requester: Arc<Requester>) -> Ticket {
        let now = husk_core::Instant::ZERO + self.started.elapsed();
        let mut state = self.state();
        state.next_id += 1;

        let id = state.next_id;
        state.entries.push(Entry {
            id,
            module,
            module_bytes,
            due: Compilation::due(now, module_bytes, requester.cpu_limit),
            sponsor: requester.clone(),
            requester,
            progress: None,
            process: None,
            peak: 0,
            attempts: Attempts::default(),
            demand: None,
            has_displaced_pods: false,
            is_cancelled: false,
        });
        state.update_sponsor(&module);
        Ticket { queue: self.clone(), id }
    }

    /// Keeps compilers within the memory that `gauge` reports above `threshold`. Returns the memory that they hold or
    /// have just held.
    pub(crate) fn limit(&self, gauge: Gauge, threshold: u64) -> u64 {
        let state = &mut *self.state();
        state.gauge = Some((gauge, threshold));

        let mut held = state.releasing();
        for entry in &mut state.entries {
            entry.sample(&mut state.ledger);
            held += entry.peak;
        }
        held
    }

    /// Fails the compilations whose process runs. Returns whether there are any.
    pub(crate) fn cancel(&self) -> bool {
        let mut is_compiling = false;
        for entry in self.state().entries.iter_mut().filter(|entry| entry.process.is_some()) {
            entry.is_cancelled = true;
            // The room that was made for it would have sufficed.
            entry.has_displaced_pods = false;
            is_compiling = true;
        }

        self.changed.notify_waiters();
        is_compiling
    }

    /// Passes the missing memory of waiting compilations to `make_room`, until that has freed some. The others fail.
    pub(crate) fn answer_demands(&self, make_room: &mut dyn FnMut(&Arc<Requester>, u64) -> bool) {
        let mut state = self.state();
        loop {
            let demands = state.entries.iter_mut().filter(|entry| !entry.is_cancelled);
            let demands = demands.filter_map(|entry| Some((entry.demand?, entry)));
            let Some((demand, entry)) = demands.max_by_key(|(_, entry)| entry.sponsor.priority) else { return };

            if make_room(&entry.sponsor, demand.missing) {
                entry.has_displaced_pods = true;
                return;
            }
            entry.is_cancelled = true;
        }
    }

    /// Returns the usage of compilers by container, and forgets that of the containers that `exists` rejects.
    pub(crate) fn usage(&self, exists: &dyn Fn(&InstanceRef) -> bool) -> Vec<CompilerUsage> {
        self.state().ledger.collect(exists)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A caller's place in the queue, which it leaves on drop.
pub(crate) struct Ticket {
    queue: Arc<Queue>,
    id: u64,
}

impl Ticket {
    /// Queues the compilation of the module, after these earlier attempts.
    pub(crate) fn enqueue(&self, attempts: Attempts) {
        let mut state = self.queue.state();
        let index = state.index(self.id);
        state.entries[index].attempts = attempts;
        state.entries[index].progress = Some(Progress::Waiting);
    }

    /// Returns the attempts of a compilation that has failed with [`Halt::NoMemory`].
    pub(crate) fn attempts(&self) -> Attempts {
        let state = self.queue.state();
        let entry = &state.entries[state.index(self.id)];
        let futile_at = entry.has_displaced_pods.then(Instant::now).or(entry.attempts.futile_at);
        Attempts { futile_at, ..entry.attempts }
    }

    /// Measures the compiler process with this ID, now and until it is replaced with `None`.
    pub(crate) fn observe(&self, process: Option<u32>) {
        let state = &mut *self.queue.state();
        let index = state.index(self.id);
        let entry = &mut state.entries[index];

        entry.sample(&mut state.ledger);
        entry.forget_process(&mut state.ledger);
        entry.process = process.map(|id| (id, Sample::default()));
    }

    /// Waits until a waiting compilation may start, or until a running one must stop.
    pub(crate) async fn next_step(&self) -> Result<(), Halt> {
        loop {
            let changed = pin!(self.queue.changed.notified());
            let interval = match self.poll() {
                Poll::Step(step) => {
                    self.queue.changed.notify_waiters();
                    return step;
                }
                Poll::After(interval) => interval,
            };

            let timeout = {
                let _runtime = self.queue.threads.enter();
                tokio::time::timeout(interval, changed)
            };
            let _ = timeout.await;
        }
    }

    fn poll(&self) -> Poll {
        let state = &mut *self.queue.state();
        let index = state.index(self.id);
        state.entries[index].sample(&mut state.ledger);

        let turn = state.turn(self.id, self.queue.slots);
        let may_stop = state.stopped_at.is_none_or(|at| at.elapsed() >= STOP_INTERVAL);
        let entry = &mut state.entries[index];
        let demand = entry.demand.take();

        let halt = match (entry.progress, turn) {
            (Some(Progress::Waiting), Turn::Run) => {
                entry.progress = Some(Progress::Busy);
                entry.is_cancelled = false;
                return Poll::Step(Ok(()));
            }
            _ if entry.is_cancelled => Halt::NoMemory,
            (Some(Progress::Waiting), Turn::Wait) => return Poll::After(WAITING_INTERVAL),
            (_, Turn::Lack(missing)) => {
                let since = demand.map_or_else(Instant::now, |demand| demand.since);
                let is_futile = entry.attempts.futile_at.is_some_and(|at| at.elapsed() < ROOM_DELAY);
                if entry.sponsor.entitlement != Entitlement::Requested || is_futile || since.elapsed() > ROOM_TIMEOUT {
                    return Poll::Step(Err(Halt::NoMemory));
                }

                entry.demand = Some(Demand { missing: missing + entry.wanted() - entry.needed(), since });
                if demand.is_none() {
                    self.queue.node.arbitrate().notify_one();
                }
                return Poll::After(WAITING_INTERVAL);
            }
            (_, Turn::Wait) if may_stop => Halt::Requeued,
            (_, Turn::Wait | Turn::Run) => return Poll::After(RUNNING_INTERVAL),
        };

        entry.progress = Some(Progress::Waiting);
        state.stopped_at = Some(Instant::now());
        state.release(index);
        Poll::Step(Err(halt))
    }
}

/// The result of one check of a ticket.
enum Poll {
    Step(Result<(), Halt>),
    /// Nothing has changed. The next check is due after this time.
    After(Duration),
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.queue.state();
        let index = state.index(self.id);
        state.release(index);

        let entry = state.entries.remove(index);
        state.update_sponsor(&entry.module);
        if state.entries.is_empty() {
            state.entries = Vec::new();
        }

        if entry.progress.is_some() {
            self.queue.changed.notify_waiters();
        }
    }
}
