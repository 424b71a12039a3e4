//! Runs the reporter on its own thread, so that a slow or absent reader blocks neither the pods nor Ctrl-C.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::happening::{Reporter, What, Who};

/// Capacity of the channel to the output thread.
const QUEUE: usize = 256;
/// Maximum number of messages buffered while the output thread is blocked.
const BACKLOG: usize = 8192;

/// A message to the output thread.
enum Told {
    Happened(Duration, Who, What),
    Note(Duration, String),
    Tick(Duration),
    /// No more messages follow.
    End,
}

/// Forwards updates to a reporter on the output thread.
pub(crate) struct Printer {
    queue: mpsc::Sender<Told>,
    backlog: VecDeque<Told>,
    /// Number of messages dropped because the backlog was full.
    lost: u64,
    done: oneshot::Receiver<()>,
}

/// Result of forwarding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passed {
    /// The message was queued.
    On,
    /// The reader has gone.
    Nowhere,
}

impl Printer {
    /// Starts the thread.
    pub(crate) fn start(mut reporter: Box<dyn Reporter>) -> io::Result<Self> {
        let (queue, mut told) = mpsc::channel(QUEUE);
        let (finished, done) = oneshot::channel();
        std::thread::Builder::new().name("printer".into()).spawn(move || {
            while let Some(told) = told.blocking_recv() {
                let shown = match told {
                    Told::Happened(after, who, what) => reporter.happened(after, &who, &what),
                    Told::Note(after, text) => reporter.note(after, &text),
                    Told::Tick(after) => reporter.tick(after),
                    Told::End => break,
                };
                if shown.is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
                    return;
                }
            }
            reporter.finish();
            let _ = finished.send(());
        })?;
        Ok(Self { queue, backlog: VecDeque::new(), lost: 0, done })
    }

    /// Queues an update about a pod.
    pub(crate) fn happened(&mut self, after: Duration, who: &Who, what: What) {
        self.tell(Told::Happened(after, who.clone(), what));
    }

    /// Queues a message about the run as a whole.
    pub(crate) fn note(&mut self, after: Duration, text: &str) {
        self.tell(Told::Note(after, text.to_owned()));
    }

    /// Queues a tick. It is dropped if the queue is full.
    pub(crate) fn tick(&mut self, after: Duration) {
        if self.backlog.is_empty() {
            self.tell_lost(after);
            let _ = self.queue.try_send(Told::Tick(after));
        }
    }

    fn tell_lost(&mut self, after: Duration) {
        if self.lost > 0 {
            let text = format!("{} updates were dropped: the output was not read fast enough", self.lost);
            self.lost = 0;
            self.note(after, &text);
        }
    }

    /// Returns how many log lines may be queued. Half of the backlog is reserved for status updates and events.
    pub(crate) fn room(&self) -> usize {
        (BACKLOG / 2).saturating_sub(self.backlog.len())
    }

    /// Waits until one message has moved from the backlog to the output thread. With an empty backlog, waits until the
    /// reader has gone.
    pub(crate) async fn pass(&mut self) -> Passed {
        if self.backlog.is_empty() {
            self.queue.closed().await;
            return Passed::Nowhere;
        }
        let Ok(permit) = self.queue.reserve().await else {
            self.backlog.clear();
            return Passed::Nowhere;
        };
        if let Some(told) = self.backlog.pop_front() {
            permit.send(told);
        }
        Passed::On
    }

    /// Waits until the whole backlog has moved to the output thread.
    pub(crate) async fn empty(&mut self) -> Passed {
        while !self.backlog.is_empty() {
            if self.pass().await == Passed::Nowhere {
                return Passed::Nowhere;
            }
        }
        Passed::On
    }

    /// Waits until everything has been written.
    pub(crate) async fn finish(&mut self, after: Duration) {
        if self.empty().await == Passed::Nowhere {
            return;
        }
        self.tell_lost(after);
        self.backlog.push_back(Told::End);
        if self.empty().await == Passed::On {
            // Fails if the reader goes away in the meantime.
            let _ = (&mut self.done).await;
        }
    }

    fn tell(&mut self, told: Told) {
        if self.queue.is_closed() {
            return;
        }
        if self.backlog.len() >= BACKLOG {
            self.lost += 1;
            return;
        }
        self.backlog.push_back(told);
        while let Ok(permit) = self.queue.try_reserve() {
            let Some(told) = self.backlog.pop_front() else { return };
            permit.send(told);
        }
    }
}
