//! Container logs and pod timelines on disk, which outlive the agent.
//!
//! The kubelet adds writes to a queue and never waits for the disk. One task performs them within a daily budget. It
//! has no timer unless a write is waiting.

mod budget;
pub(crate) mod buffer;
mod files;
pub(crate) mod format;
mod moves;
mod policy;
mod queue;
pub(crate) mod tail;
#[cfg(test)]
mod tests;
mod writing;

use std::collections::{HashMap, HashSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::io::{InstanceRef, PodUid};
use husk_engine::{Log, LogConfig, next_raw_line, raw_lines};
use husk_timeline::{SavedTimeline, Timeline};
use husk_util::{inherit, monitor};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinHandle};

use self::budget::Priority;
use self::buffer::{BUFFER_INTERVAL, Buffer, Buffers};
use self::files::Directory;
pub use self::format::{SavedExit, SavedLog};
pub(crate) use self::moves::{Move, Room};
pub use self::policy::{LogPersistence, LogPolicy};
use self::queue::{Chunk, Queue, Step};
use self::tail::Tail;
use crate::container::histories::Histories;
use crate::host::clock::Clock;
use crate::write_budget::WriteBudget;

/// Name of the directory in the data directory.
const LOGS_DIR: &str = "pod-logs";

/// The saved logs and timelines of a node's pods. Clones share the same state.
#[derive(Clone, Debug)]
pub struct LogStore(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: Directory,
    /// `None` if the agent has no tmpfs.
    buffers: Option<Buffers>,
    policy: LogPolicy,
    /// Amount of unsaved output at which it is collected before the flush interval ends, in bytes.
    high_water: u64,
    clock: Clock,
    state: Mutex<State>,
    /// Wakes the writer.
    wake: Notify,
    /// Signals the end of each write.
    written: watch::Sender<()>,
}

#[derive(Debug)]
struct State {
    queue: Queue,
    running: HashMap<InstanceRef, Source>,
    /// The logs that are moving to disk, oldest first.
    moves: Vec<Move>,
    /// The pod whose exit the writer is saving.
    saving: Option<PodUid>,
    is_closing: bool,
}

/// The output of an instance that has not been added to the queue.
#[derive(Debug)]
struct Source {
    id: String,
    log: Log,
    /// Sequence number of the first such line.
    next: u64,
    buffer: Option<Buffer>,
    /// The tasks that copy the output while the instance runs.
    tasks: Vec<AbortHandle>,
}

impl Source {
    fn take(&mut self, container: &Arc<str>, exit: Option<SavedExit>) -> Chunk {
        let lines: VecDeque<_> = raw_lines(&self.log).into_iter().filter(|line| line.seq >= self.next).collect();
        let skipped = lines.front().map_or(0, |first| first.seq - self.next);
        self.next = lines.back().map_or(self.next, |last| last.seq + 1);
        Chunk { container: container.clone(), id: self.id.clone(), lines, skipped, exit }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl LogStore {
    /// Creates the store without accessing the disk. `memory` holds the limits of the logs in memory. `buffer_dir` is on
    /// a tmpfs.
    pub(crate) fn new(
        data_dir: &Path,
        buffer_dir: Option<PathBuf>,
        policy: LogPolicy,
        memory: LogConfig,
        clock: Clock,
        budget: WriteBudget,
    ) -> Self {
        let in_memory = memory.max_bytes as u64;
        let chunk_limit = match policy.persist {
            LogPersistence::Tail => policy.tail_size,
            // One write must not spend more than an hour's budget, or it could delay the tail of a failed container.
            LogPersistence::All => (2 * in_memory).min(policy.writes_per_day / 24).max(policy.tail_size),
        };
        let mut queue = Queue::new(policy.writes_per_day, chunk_limit);
        queue.budget.node = budget;
        Self(Arc::new(Shared {
            directory: Directory::new(data_dir.join(LOGS_DIR)),
            buffers: buffer_dir.map(|dir| Buffers::new(dir, policy.tail_size)),
            policy,
            high_water: in_memory.min(chunk_limit) / 4,
            clock,
            state: Mutex::new(State {
                queue,
                running: HashMap::new(),
                moves: Vec::new(),
                saving: None,
                is_closing: false,
            }),
            wake: Notify::new(),
            written: watch::Sender::new(()),
        }))
    }

    /// Reads the saved log of the instance with this `containerID`. Blocks on disk I/O.
    pub fn read(&self, pod: &PodUid, container: &str, id: &str) -> Option<SavedLog> {
        self.0.directory.read(pod, container, id)
    }

    /// Reads the newest saved log of a container, ignoring the instances with the given IDs. Blocks on disk I/O.
    pub fn read_newest(&self, pod: &PodUid, container: &str, except: &[String]) -> Option<SavedLog> {
        self.0.directory.read_newest(pod, container, except)
    }

    /// Like [`read`](Self::read), but may leave out the lines before `tail`.
    pub fn read_tail(&self, pod: &PodUid, container: &str, id: &str, tail: Tail) -> Option<SavedLog> {
        self.0.directory.read_tail(pod, container, id, tail)
    }

    /// Like [`read_tail`](Self::read_tail), for an instance of an earlier run of the agent. If that has crashed, the log
    /// continues with the output that it has left on the tmpfs.
    pub fn read_ended(&self, pod: &PodUid, container: &str, id: &str, tail: Tail) -> Option<SavedLog> {
        match (self.read_tail(pod, container, id, tail), &self.0.buffers) {
            (saved @ (None | Some(SavedLog { exit: None, .. })), Some(buffers)) => {
                buffers.extend(pod, container, id, saved)
            }
            (saved, _) => saved,
        }
    }

    /// Returns the directory on a tmpfs for output that has to survive a crash of the agent. Names that start with an
    /// underscore are left to the caller.
    pub fn buffer_dir(&self) -> Option<&Path> {
        self.0.buffers.as_ref().map(Buffers::dir)
    }

    /// Returns the ID under which [`read_tail`](Self::read_tail) finds the log of [`read_newest`](Self::read_newest).
    pub fn newest_id(&self, pod: &PodUid, container: &str, except: &[String]) -> Option<String> {
        self.0.directory.newest_id(pod, container, except)
    }

    /// Returns whether the log of an exit of this pod is about to reach the disk. A log that waits for the budget, or
    /// for the retry of a failed write, does not count.
    pub fn is_saving(&self, pod: &PodUid) -> bool {
        let state = self.state();
        state.saving.as_ref() == Some(pod) || state.queue.has_due_exit(self.0.clock.now(), pod)
    }

    /// Returns a receiver that is notified whenever [`is_saving`](Self::is_saving) may have become false.
    pub fn written(&self) -> watch::Receiver<()> {
        self.0.written.subscribe()
    }

    /// Reads the saved timeline of a pod of the previous run.
    pub(crate) fn timeline(&self, pod: &PodUid) -> Option<SavedTimeline> {
        let saved = SavedTimeline::from_bytes(&self.0.directory.timeline(pod)?);
        if saved.is_none() {
            tracing::warn!(%pod, "the saved timeline is damaged or from a newer version; using the pod's record");
        }
        saved
    }

    /// Reads the timelines of the removed pods with this `namespace/name`, oldest first.
    pub(crate) fn removed_timelines(&self, name: &str) -> Vec<Timeline> {
        let read = |path: &Path| {
            let saved = SavedTimeline::from_bytes(&std::fs::read(path).ok()?).filter(|saved| saved.name() == name)?;
            Some(Timeline { uid: path.file_name()?.to_str()?.to_owned(), ..saved.into_timeline() })
        };
        self.0.directory.removed_timelines().iter().filter_map(|path| read(path)).collect()
    }

    /// Starts the writer, which first deletes the logs of all pods except `restored`, if those are known. It exits after
    /// [`close`](Self::close).
    pub(crate) fn spawn_writer(&self, histories: Histories, restored: Option<HashSet<PodUid>>) -> JoinHandle<()> {
        if let Some((buffers, pods)) = self.0.buffers.as_ref().zip(restored.as_ref()) {
            buffers.remove_others(pods);
        }

        husk_util::task::spawn(inherit(monitor("saved-logs", writing::run(self.clone(), histories, restored))))
    }

    /// Records the start of an instance whose output begins at line `first` of the log.
    pub(crate) fn started(&self, instance: &InstanceRef, id: &str, log: &Log, first: u64) {
        let buffer = self.0.buffers.as_ref().map(|buffers| buffers.start(instance, id, first));
        let mut state = self.state();

        let collector = (self.0.policy.persist == LogPersistence::All).then(|| {
            husk_util::task::spawn(self.clone().collect_output(instance.clone(), log.clone(), first)).abort_handle()
        });
        let copier = buffer.is_some().then(|| {
            husk_util::task::spawn(self.clone().buffer_output(instance.clone(), log.clone(), first)).abort_handle()
        });

        let tasks = collector.into_iter().chain(copier).collect();
        let source = Source { id: id.to_owned(), log: log.clone(), next: first, buffer, tasks };
        state.running.insert(instance.clone(), source);
    }

    /// Saves the remaining output of an instance. Unless its first run has succeeded, also saves the pod's timeline.
    pub(crate) fn exited(&self, instance: &InstanceRef, exit: SavedExit, has_failed: bool, cron_job: Option<String>) {
        let (now, mut state) = (self.0.clock.now(), self.state());
        let Some(mut source) = state.running.remove(instance) else { return };
        let priority = if has_failed { state.queue.failure_priority(now, &instance.pod) } else { Priority::Exit };
        let chunk = source.take(&instance.container, Some(exit));
        let routine = cron_job.filter(|_| !has_failed && self.0.policy.persist == LogPersistence::Tail);
        let due = routine.map_or(now, |cron_job| state.queue.success_due(now, &instance.pod, cron_job));
        state.queue.push(due, &instance.pod, chunk, priority, has_failed || instance.attempt > 0);
        self.0.wake.notify_one();
    }

    /// Records the exit of an instance without saving its output.
    pub(crate) fn discard(&self, instance: &InstanceRef) {
        self.state().running.remove(instance);
    }

    /// Deletes the logs of a removed pod.
    pub(crate) fn forget(&self, pod: &PodUid) {
        let mut state = self.state();
        state.moves.retain(|log| log.instance.pod != *pod);
        self.0.buffers.iter().for_each(|buffers| buffers.remove_pod(pod));
        state.queue.remove(self.0.clock.now(), pod);
        self.0.wake.notify_one();
    }

    /// Makes the writer perform all pending writes, regardless of the budget, and exit.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closing = true;
        state.running.clear();
        self.0.wake.notify_one();
    }

    /// Copies the output of a running instance to the tmpfs. The guest never waits for that.
    async fn buffer_output(self, instance: InstanceRef, log: Log, mut next: u64) {
        while next_raw_line(&mut log.follow_from(next)).await.is_some() {
            // The lock keeps a copy from being written after its pod was removed.
            let update = |source: &mut Source| Some(source.buffer.as_mut()?.update(&log));
            let Some(end) = self.state().running.get_mut(&instance).and_then(update) else { return };
            next = end;

            tokio::time::sleep(BUFFER_INTERVAL).await;
        }
    }

    /// Adds the output of a running instance to the queue, at most one flush interval after it was written.
    async fn collect_output(self, instance: InstanceRef, log: Log, mut next: u64) {
        loop {
            let mut follower = log.follow_from(next);
            let Some(first) = next_raw_line(&mut follower).await else { return };
            let filled = async {
                let mut size = format::size(&first);
                while size < self.0.high_water
                    && let Some(line) = next_raw_line(&mut follower).await
                {
                    size += format::size(&line);
                }
            };
            let _ = tokio::time::timeout(self.0.policy.flush_interval, filled).await;
            let Some(end) = self.enqueue_output(&instance) else { return };
            next = end;
            // A follower never yields while lines are available.
            tokio::task::yield_now().await;
        }
    }

    /// Adds the output of a running instance to the queue, and returns the sequence number of its next line.
    fn enqueue_output(&self, instance: &InstanceRef) -> Option<u64> {
        let mut state = self.state();
        let source = state.running.get_mut(instance)?;
        let (chunk, next) = (source.take(&instance.container, None), source.next);
        state.queue.push(self.0.clock.now(), &instance.pod, chunk, Priority::Output, false);
        self.0.wake.notify_one();
        Some(next)
    }

    /// Takes the writer's next step from the queue.
    fn next_step(&self) -> Step {
        if let Some(log) = self.next_move() {
            return Step::Move(log);
        }

        let mut state = self.state();
        let step = state.queue.next(self.0.clock.now());
        if let Step::Write(pod, batch) = &step {
            state.saving = batch.has_exit().then(|| pod.clone());
        }
        step
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
