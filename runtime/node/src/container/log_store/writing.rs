//! The task that performs the queued writes, one pod at a time.

use std::collections::HashSet;
use std::io;

use husk_core::io::PodUid;
use husk_util::{idle, run_blocking};

use super::LogStore;
use super::budget::Priority;
use super::files::Writer;
use super::moves::Move;
use super::queue::{Batch, Step};
use crate::container::histories::Histories;

/// The state of the task. It moves to a blocking thread for each write.
struct Task {
    store: LogStore,
    histories: Histories,
    writer: Writer,
    /// Whether the last write has failed, so that further failures are not logged.
    is_failing: bool,
}

/// Runs until the store is closed.
pub(super) async fn run(store: LogStore, histories: Histories, restored: Option<HashSet<PodUid>>) {
    let writer = Writer::new(store.0.directory.clone(), store.0.policy);
    let task = Task { store: store.clone(), histories, writer, is_failing: false };
    let mut next =
        task.run_blocking(move |task| restored.iter().for_each(|pods| task.writer.remove_others(pods))).await;
    while let Some(task) = next {
        let is_closing = store.state().is_closing;
        if is_closing {
            return finish(task).await;
        }
        next = match store.next_step() {
            step @ (Step::Write(..) | Step::Move(_)) => task.run_blocking(move |task| task.perform_step(step)).await,
            Step::SleepUntil(at) => {
                let _ = tokio::time::timeout(store.0.clock.until(at), idle(store.0.wake.notified())).await;
                Some(task)
            }
            Step::Idle => {
                idle(store.0.wake.notified()).await;
                Some(task)
            }
        };
    }
}

/// Attempts each pending write once.
async fn finish(mut task: Task) {
    let pending = task.store.state().queue.drain();
    for (pod, batch) in pending {
        let Some(done) = task.run_blocking(move |task| task.perform(pod, batch)).await else { return };
        task = done;
    }
}

impl Task {
    /// Runs `work` on a blocking thread. Returns `None` if the runtime is shutting down.
    async fn run_blocking(mut self, work: impl FnOnce(&mut Self) + Send + 'static) -> Option<Self> {
        let working = run_blocking(move || {
            work(&mut self);
            self
        });
        working.await.ok()
    }

    fn perform_step(&mut self, step: Step) {
        match step {
            Step::Write(pod, batch) => self.perform(pod, batch),
            Step::Move(log) => self.perform_move(&log),
            Step::SleepUntil(_) | Step::Idle => {}
        }
    }

    fn perform_move(&mut self, log: &Move) {
        match self.writer.replace(&log.instance.pod, log.chunk(), log.room.min_free) {
            Ok(()) => log.log.truncate_before(log.lines.end, 0),
            // The tail stays in place, and begins with the number of lines that are missing.
            Err(error) => {
                tracing::debug!(pod = %log.instance.pod, %error, "cannot move a log to disk; keeping its tail")
            }
        }

        let mut state = self.store.state();
        state.queue.budget.charge(self.store.0.clock.now(), std::mem::take(&mut self.writer.cost));
        self.store.end_move(&mut state, log);
    }

    fn perform(&mut self, pod: PodUid, mut batch: Batch) {
        let has_output = !batch.chunks.is_empty();
        let written = self.write(&pod, &mut batch);
        match &written {
            Ok(()) if has_output => self.is_failing = false,
            Err(error) if !self.is_failing => {
                self.is_failing = true;
                let directory = self.store.0.directory.0.display();
                tracing::warn!(%directory, %error, "cannot save container logs; they stay in memory until a retry succeeds");
            }
            _ => {}
        }
        let (now, mut state) = (self.store.0.clock.now(), self.store.state());
        state.queue.budget.charge(now, std::mem::take(&mut self.writer.cost));
        // A failed deletion is not retried: the next start of the agent repeats it.
        if written.is_err() && (batch.timeline || !batch.chunks.is_empty()) {
            state.queue.retry(now, pod, batch);
        }
        state.saving = None;
        drop(state);
        self.store.0.written.send_replace(());
    }

    /// Performs the writes of a batch. After an error, the batch holds those that remain.
    fn write(&mut self, pod: &PodUid, batch: &mut Batch) -> io::Result<()> {
        if std::mem::take(&mut batch.remove) {
            let has_budget = self.store.state().queue.budget.ready_at(Priority::Exit) <= self.store.0.clock.now();
            let timeline = has_budget.then(|| self.histories.save_removed(pod)).flatten();
            self.writer.remove(pod, timeline.as_deref())?;
        }
        while let Some(chunk) = batch.chunks.front_mut() {
            let has_exit = chunk.exit.is_some();
            self.writer.append(pod, chunk)?;
            if let Some(buffers) = self.store.0.buffers.as_ref().filter(|_| has_exit) {
                buffers.remove(pod, &chunk.container, &chunk.id);
            }
            batch.chunks.pop_front();
        }
        if batch.timeline
            && let Some(bytes) = self.histories.save(pod)
        {
            self.writer.save_timeline(pod, &bytes)?;
        }
        Ok(())
    }
}
