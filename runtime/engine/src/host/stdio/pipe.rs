//! The lines of a log that its one lossless reader has yet to read. As with a Unix pipe, the guest blocks while it is full.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use super::log::{Log, RawLine};

/// Size of the unread lines at which the guest blocks, in bytes.
const CAPACITY: usize = 64 << 10;
/// Additional room after a signal, in bytes. WASI has no `EINTR`, so a guest cannot handle a signal until its write returns.
const SIGNAL_ROOM: usize = 1 << 20;
/// Size at which the oldest lines are dropped, in bytes. It limits writes that cannot block, such as the engine's messages.
const MAX_SIZE: usize = 32 << 20;
/// Memory that a line occupies besides its text, in bytes.
const LINE_OVERHEAD: usize = 64;

/// The state that a log and its reader share.
#[derive(Debug)]
pub(crate) struct Pipe {
    state: Mutex<State>,
    readable: Arc<Notify>,
    writable: Notify,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<RawLine>,
    size: usize,
    /// Room beyond [`CAPACITY`] that signals have granted. It shrinks as lines are read.
    extra: usize,
    /// Whether the reader has gone.
    is_closed: bool,
}

impl State {
    fn pop(&mut self) -> Option<RawLine> {
        let line = self.lines.pop_front()?;
        self.size -= cost(&line);
        self.extra = self.extra.saturating_sub(cost(&line));
        Some(line)
    }
}

fn cost(line: &RawLine) -> usize {
    line.text.len() + LINE_OVERHEAD
}

impl Pipe {
    /// Appends a line, even if the pipe is full.
    pub(super) fn push(&self, line: &RawLine) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }

        state.size += cost(line);
        state.lines.push_back(line.clone());
        while state.size > MAX_SIZE {
            state.pop();
        }
        self.readable.notify_one();
    }

    /// Returns whether the guest must wait for the reader.
    pub(super) fn is_full(&self) -> bool {
        let state = self.state();
        state.size >= CAPACITY + state.extra
    }

    /// Waits until the pipe is not full.
    pub(super) async fn wait_for_room(&self) {
        loop {
            let writable = self.writable.notified();
            if !self.is_full() {
                return;
            }
            writable.await;
        }
    }

    /// Unblocks the guest, so that it can handle a signal and write its last lines.
    pub(crate) fn make_room_for_signal(&self) {
        let mut state = self.state();
        state.extra = (state.size + SIGNAL_ROOM).min(MAX_SIZE / 2);
        self.writable.notify_waiters();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reader for which the writers of a log wait, unlike for a [`Follower`](crate::Follower). Dropping it unblocks them.
#[derive(Debug)]
pub struct PipeReader(Arc<Pipe>);

impl PipeReader {
    /// Starts to receive the subsequent lines of a log, in place of any earlier reader. Each line notifies `readable`.
    pub fn new(log: &Log, readable: Arc<Notify>) -> Self {
        let pipe = Arc::new(Pipe { state: Mutex::default(), readable, writable: Notify::new() });
        log.set_pipe(pipe.clone());
        Self(pipe)
    }

    /// Returns the oldest unread line, without waiting. A gap in the sequence numbers means that lines were dropped.
    pub fn read(&self) -> Option<RawLine> {
        let mut state = self.0.state();
        let line = state.pop()?;

        // Waking the guest for each line would cost two context switches.
        if state.size <= CAPACITY / 2 {
            self.0.writable.notify_waiters();
        }
        Some(line)
    }
}

impl Drop for PipeReader {
    fn drop(&mut self) {
        *self.0.state() = State { is_closed: true, ..State::default() };
        self.0.writable.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::super::log::Stream;
    use super::super::output::ContainerOutput;
    use super::super::{Sink as _, SinkState};
    use super::*;

    fn read_all(reader: &PipeReader) -> Vec<RawLine> {
        std::iter::from_fn(|| reader.read()).collect()
    }

    #[tokio::test]
    async fn writer_waits_for_a_read_a_signal_or_a_close() {
        let releases: [fn(&mut Option<PipeReader>); 3] = [
            |reader| assert_eq!(read_all(reader.as_ref().expect("open")).len(), 10_000),
            |reader| reader.as_ref().expect("open").0.make_room_for_signal(),
            |reader| *reader = None,
        ];

        for release in releases {
            let log = Log::default();
            let mut reader = Some(PipeReader::new(&log, Arc::default()));
            let output = ContainerOutput::new(log, Stream::Stdout);
            let mut context = Context::from_waker(Waker::noop());

            // One write has more lines than the log retains.
            output.write("\n".repeat(10_000).into());
            let mut ready = output.ready();
            assert_eq!(output.state(), SinkState::Full);
            assert!(ready.as_mut().poll(&mut context).is_pending());

            release(&mut reader);
            assert!(ready.as_mut().poll(&mut context).is_ready());
            assert_eq!(output.state(), SinkState::Free);
        }
    }

    #[test]
    fn writes_that_cannot_block_are_bounded() {
        let log = Log::default();
        let reader = PipeReader::new(&log, Arc::default());
        log.write(Stream::Stderr, &vec![b'x'; MAX_SIZE + CAPACITY]);
        reader.0.make_room_for_signal();
        assert!(reader.0.is_full() && reader.0.state().size <= MAX_SIZE);

        let lines = read_all(&reader);
        assert_eq!(lines[0].seq + lines.len() as u64, log.written());
    }
}
