//! Moves the logs of exited containers from memory to disk, where they replace their saved tails.
//!
//! A log stays in memory until its move has ended, so a reader always finds it in one of the two places. A move never
//! waits for the budget and is never retried, because the node needs the memory.

use std::collections::VecDeque;
use std::ops::Range;

use husk_core::io::InstanceRef;
use husk_engine::{Log, raw_lines};

use super::budget::Priority;
use super::queue::Chunk;
use super::{LogPersistence, LogStore, State, format};

/// The log of an exited instance, whose memory the node needs.
#[derive(Clone, Debug)]
pub(crate) struct Move {
    pub(crate) instance: InstanceRef,
    /// The instance's `containerID`.
    pub(crate) id: String,
    pub(crate) log: Log,
    /// The sequence numbers of the instance's lines.
    pub(crate) lines: Range<u64>,
    pub(crate) room: Room,
}

/// The resources that moves may use, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// Maximum memory of all logs that wait for their move, in case the disk hangs.
    pub(crate) memory: u64,
    /// Disk space that must stay free.
    pub(crate) min_free: u64,
}

impl Move {
    /// Returns the instance's lines that are still in memory.
    pub(super) fn chunk(&self) -> Chunk {
        let mut lines = VecDeque::from(raw_lines(&self.log));
        lines.retain(|line| self.lines.contains(&line.seq));
        let skipped = lines.front().map_or(self.lines.end, |first| first.seq) - self.lines.start;
        Chunk { container: self.instance.container.clone(), id: self.id.clone(), lines, skipped, exit: None }
    }
}

impl LogStore {
    /// Frees the memory of a log: after writing it to disk if the budget allows that, and otherwise at once.
    pub(crate) fn release(&self, log: Move) {
        let now = self.0.clock.now();
        let mut state = self.state();
        // The tail of an exit that is not recorded yet is still to be copied from the log.
        if state.running.contains_key(&log.instance) || state.moves.iter().any(|known| known.id == log.id) {
            return;
        }

        let policy = &self.0.policy;
        let is_worthwhile = policy.persist == LogPersistence::Tail
            && policy.max_file_size > policy.tail_size
            && state.queue.budget.ready_at(Priority::Output) <= now
            && state.moves.iter().map(|known| known.log.memory()).sum::<u64>() < log.room.memory
            && log.chunk().lines.iter().map(format::size).sum::<u64>() > policy.tail_size;
        if !is_worthwhile {
            return self.free(&state, &log);
        }

        state.queue.expedite(now, &log.instance.pod);
        state.moves.push(log);
        self.0.wake.notify_one();
    }

    /// Returns a move that can be written now, after abandoning those that would have to wait.
    pub(super) fn next_move(&self) -> Option<Move> {
        let now = self.0.clock.now();
        let mut state = self.state();
        let has_budget = state.queue.budget.ready_at(Priority::Output) <= now;

        for log in std::mem::take(&mut state.moves) {
            let pod = &log.instance.pod;
            if has_budget && (!state.queue.contains(pod) || state.queue.has_due_exit(now, pod)) {
                state.moves.push(log);
            } else {
                self.free(&state, &log);
            }
        }

        // Moves precede the tails of other pods, whose statuses wait for those. That slows down a series of Jobs.
        let next = state.moves.iter().find(|log| !state.queue.contains(&log.instance.pod));
        next.filter(|_| !state.queue.has_due_failure(now)).cloned()
    }

    /// Frees the memory of a log whose move has succeeded or failed.
    pub(super) fn end_move(&self, state: &mut State, log: &Move) {
        state.moves.retain(|known| known.id != log.id);
        self.free(state, log);
    }

    /// Drops a log from memory, except for a tail that may not be on disk yet.
    fn free(&self, state: &State, log: &Move) {
        let pod = &log.instance.pod;
        let is_unsaved = state.saving.as_ref() == Some(pod) || state.queue.contains(pod);
        let tail = if is_unsaved { usize::try_from(self.0.policy.tail_size).unwrap_or(usize::MAX) } else { 0 };
        log.log.truncate_before(log.lines.end, tail);
    }
}
