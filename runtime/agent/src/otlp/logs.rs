//! Follows the output of all containers, and buffers it for the next export.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_apiserver::{Object, Objects, PODS, StorageError, static_pod_uid};
use husk_engine::{Log, RawLine, next_raw_line};
use husk_node::BUFFER_INTERVAL;
use husk_node::container::logs::Logs;
use husk_util::SmallMap;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use super::spool::Spool;

/// Size of the buffered lines at which they are exported ahead of time, and at which further ones are dropped.
const EXPORT_BYTES: usize = 128 << 10;
const MAX_BYTES: usize = 2 << 20;
/// Number of batches that a full buffer yields.
pub(super) const MAX_BATCHES: usize = MAX_BYTES / EXPORT_BYTES + 1;
/// Size that each line counts for in addition to its text.
const LINE_OVERHEAD: usize = 64;
/// Delay before the pods are listed again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The container that has written a line.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) uid: String,
    pub(super) container: String,
}

pub(super) struct Line {
    pub(super) origin: Arc<Origin>,
    pub(super) line: RawLine,
}

/// The lines since the last export.
#[derive(Default)]
pub(super) struct LogBuffer {
    state: Mutex<Buffered>,
    filled: Notify,
    /// Signals a line that is not in the spool.
    grown: Notify,
}

#[derive(Default)]
struct Buffered {
    lines: Vec<Line>,
    bytes: usize,
    dropped: u64,
    spool: Option<Spool>,
    /// Number of lines, from the first on, that are in the spool. It is `None` from a failed write to the next export.
    spooled: Option<usize>,
}

impl Buffered {
    fn append_to_spool(&mut self) {
        if let Some((spool, count)) = self.spool.as_ref().zip(self.spooled)
            && count < self.lines.len()
        {
            self.spooled = spool.append(&self.lines[count..]).ok().map(|()| self.lines.len());
        }
    }
}

impl LogBuffer {
    /// Creates a buffer with the lines that a crashed agent has left in the spool.
    pub(super) fn new(spool: Option<Spool>) -> Self {
        let lines = spool.as_ref().map(Spool::recover).unwrap_or_default();
        let bytes = lines.iter().map(|it| it.line.text.len() + LINE_OVERHEAD).sum();

        let buffer =
            Self { state: Mutex::new(Buffered { lines, bytes, spool, ..Buffered::default() }), ..Self::default() };
        buffer.confirm();
        buffer
    }

    /// Copies new lines to the spool. Never returns.
    pub(super) async fn spool_lines(&self) {
        loop {
            self.grown.notified().await;
            self.state().append_to_spool();
            tokio::time::sleep(BUFFER_INTERVAL).await;
        }
    }

    /// Removes the lines from the spool that were taken, once they are delivered or queued.
    pub(super) fn confirm(&self) {
        let mut state = self.state();
        state.spooled =
            state.spool.as_ref().and_then(|spool| spool.replace(&state.lines).ok()).map(|()| state.lines.len());
    }

    /// Removes the spool at the regular end of the export.
    pub(super) fn close(&self) {
        if let Some(spool) = self.state().spool.take() {
            spool.remove();
        }
    }

    /// Removes the oldest lines, as many as make one batch. Receivers limit the size of a request.
    pub(super) fn take(&self) -> Vec<Line> {
        let mut state = self.state();
        state.append_to_spool();

        let mut bytes = 0;
        let fits = |line: &&Line| {
            let has_room = bytes < EXPORT_BYTES;
            bytes += if has_room { line.line.text.len() + LINE_OVERHEAD } else { 0 };
            has_room
        };
        let count = state.lines.iter().take_while(fits).count();

        state.bytes -= bytes;
        state.spooled = state.spooled.map(|spooled| spooled - count);
        let rest = state.lines.split_off(count);
        std::mem::replace(&mut state.lines, rest)
    }

    /// Waits until there are enough lines for a batch.
    pub(super) async fn filled(&self) {
        while self.state().bytes < EXPORT_BYTES {
            self.filled.notified().await;
        }
    }

    pub(super) fn is_half_full(&self) -> bool {
        self.state().bytes > MAX_BYTES / 2
    }

    /// Returns the number of lines that were written faster than they could be exported.
    pub(super) fn dropped(&self) -> u64 {
        self.state().dropped
    }

    fn push(&self, line: Line, missed: u64) {
        let mut state = self.state();
        state.dropped += missed;
        if state.bytes >= MAX_BYTES {
            state.dropped += 1;
            return;
        }

        state.bytes += line.line.text.len() + LINE_OVERHEAD;
        state.lines.push(line);
        self.grown.notify_one();
        if state.bytes >= EXPORT_BYTES {
            self.filled.notify_one();
        }
    }

    fn state(&self) -> MutexGuard<'_, Buffered> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The followed logs. A follower reads the rest of its log and ends when its sender is dropped.
struct Followers<'a> {
    logs: &'a Logs,
    buffer: Arc<LogBuffer>,
    by_pod: SmallMap<String, SmallMap<String, oneshot::Sender<()>>>,
    tasks: JoinSet<()>,
}

/// Adds the output of every container to `buffer`. Never returns.
pub(super) async fn collect(objects: &Objects, logs: &Logs, buffer: Arc<LogBuffer>) {
    let mut followers = Followers { logs, buffer, by_pod: SmallMap::default(), tasks: JoinSet::new() };
    loop {
        if let Err(error) = followers.watch(objects).await {
            tracing::debug!(%error, "listing the pods again");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl Followers<'_> {
    async fn watch(&mut self, objects: &Objects) -> Result<(), StorageError> {
        let mut changes = objects.watch_from_now(PODS.scope(None))?;
        let pods = objects.read_all(&PODS.scope(None)).await?;
        self.by_pod.retain(|uid, _| pods.iter().any(|pod| uid_on_node(pod) == uid));
        pods.iter().for_each(|pod| self.add(pod));
        drop(pods);

        loop {
            let change = changes.next_update().await?;
            match (&change.after, &change.before) {
                (Some(pod), _) => self.add(pod),
                (None, Some(pod)) => drop(self.by_pod.remove(uid_on_node(pod))),
                (None, None) => {}
            }
            while self.tasks.try_join_next().is_some() {}
        }
    }

    /// Follows those containers of a pod that have a log by now.
    fn add(&mut self, pod: &Object) {
        let uid = uid_on_node(pod);
        let known = self.by_pod.get_or_insert_with(uid.to_owned(), Default::default);

        for name in pod.pod_spec().all_containers().map(|container| container.name()) {
            let Some(output) = self.logs.output(&uid.into(), name).filter(|_| !known.contains_key(name)) else {
                continue;
            };
            let [namespace, pod] = [pod.namespace(), pod.name()].map(str::to_owned);
            let origin = Arc::new(Origin { namespace, pod, uid: uid.to_owned(), container: name.to_owned() });

            let (sender, removed) = oneshot::channel();
            known.insert(name.to_owned(), sender);
            self.tasks.spawn(follow(output.log, origin, self.buffer.clone(), removed));
        }
    }
}

async fn follow(log: Log, origin: Arc<Origin>, buffer: Arc<LogBuffer>, mut removed: oneshot::Receiver<()>) {
    let mut follower = log.follow();
    let mut next = 0;
    loop {
        let line = tokio::select! {
            biased;
            Some(line) = next_raw_line(&mut follower) => line,
            _ = &mut removed => return,
        };

        let missed = line.seq - std::mem::replace(&mut next, line.seq + 1);
        buffer.push(Line { origin: origin.clone(), line }, missed);
        tokio::task::consume_budget().await;
    }
}

fn uid_on_node(pod: &Object) -> &str {
    static_pod_uid(pod.meta()).unwrap_or(pod.uid())
}
