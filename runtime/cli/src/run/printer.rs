//! Runs the reporter on its own thread, so that a slow or absent reader blocks neither the pods nor Ctrl-C.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::reporter::{PodRef, Reporter, Update};

/// Capacity of the channel to the output thread.
const QUEUE: usize = 256;
/// Maximum number of messages buffered while the output thread is blocked.
const BACKLOG: usize = 8192;

/// A message to the output thread. Each `Duration` is the time since the start of the run.
enum Message {
    Update(Duration, PodRef, Update),
    Note(Duration, String),
    Lasting(Duration, String),
    Tick(Duration),
    /// No more messages follow.
    End,
}

/// Forwards updates to a reporter on the output thread.
pub(crate) struct Printer {
    queue: mpsc::Sender<Message>,
    backlog: VecDeque<Message>,
    /// Number of messages dropped because the backlog was full.
    lost: u64,
    done: oneshot::Receiver<()>,
}

/// Result of forwarding a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The message was queued.
    Queued,
    /// The reader has gone.
    ReaderGone,
}

impl Printer {
    /// Starts the thread.
    pub(crate) fn start(mut reporter: Box<dyn Reporter>) -> io::Result<Self> {
        let (queue, mut receiver) = mpsc::channel(QUEUE);
        let (finished, done) = oneshot::channel();
        std::thread::Builder::new().name("printer".into()).spawn(move || {
            while let Some(message) = receiver.blocking_recv() {
                let shown = match message {
                    Message::Update(elapsed, pod, update) => reporter.update(elapsed, &pod, &update),
                    Message::Note(elapsed, text) => reporter.note(elapsed, &text),
                    Message::Lasting(elapsed, text) => reporter.message(elapsed, &text),
                    Message::Tick(elapsed) => reporter.tick(elapsed),
                    Message::End => break,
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
    pub(crate) fn update(&mut self, elapsed: Duration, pod: &PodRef, update: Update) {
        self.enqueue(Message::Update(elapsed, pod.clone(), update));
    }

    /// Queues a message about the run as a whole.
    pub(crate) fn note(&mut self, elapsed: Duration, text: &str) {
        self.enqueue(Message::Note(elapsed, text.to_owned()));
    }

    /// Like [`note`](Self::note), for a message that must stay visible after the next one.
    pub(crate) fn message(&mut self, elapsed: Duration, text: String) {
        self.enqueue(Message::Lasting(elapsed, text));
    }

    /// Queues a tick. It is dropped if the queue is full.
    pub(crate) fn tick(&mut self, elapsed: Duration) {
        if self.backlog.is_empty() {
            self.report_lost(elapsed);
            let _ = self.queue.try_send(Message::Tick(elapsed));
        }
    }

    fn report_lost(&mut self, elapsed: Duration) {
        if self.lost > 0 {
            let text = format!("{} updates were dropped: the output was not read fast enough", self.lost);
            self.lost = 0;
            self.note(elapsed, &text);
        }
    }

    /// Returns how many log lines may be queued. Half of the backlog is reserved for status updates and events.
    pub(crate) fn log_capacity(&self) -> usize {
        (BACKLOG / 2).saturating_sub(self.backlog.len())
    }

    /// Waits until one message has moved from the backlog to the output thread. With an empty backlog, waits until the
    /// reader has gone.
    pub(crate) async fn forward_one(&mut self) -> Delivery {
        if self.backlog.is_empty() {
            self.queue.closed().await;
            return Delivery::ReaderGone;
        }
        let Ok(permit) = self.queue.reserve().await else {
            self.backlog.clear();
            return Delivery::ReaderGone;
        };
        if let Some(message) = self.backlog.pop_front() {
            permit.send(message);
        }
        Delivery::Queued
    }

    /// Waits until the whole backlog has moved to the output thread.
    pub(crate) async fn drain(&mut self) -> Delivery {
        while !self.backlog.is_empty() {
            if self.forward_one().await == Delivery::ReaderGone {
                return Delivery::ReaderGone;
            }
        }
        Delivery::Queued
    }

    /// Waits until everything has been written.
    pub(crate) async fn finish(&mut self, elapsed: Duration) {
        if self.drain().await == Delivery::ReaderGone {
            return;
        }
        self.report_lost(elapsed);
        self.backlog.push_back(Message::End);
        if self.drain().await == Delivery::Queued {
            // Fails if the reader goes away in the meantime.
            let _ = (&mut self.done).await;
        }
    }

    fn enqueue(&mut self, told: Message) {
        if self.queue.is_closed() {
            return;
        }
        if self.backlog.len() >= BACKLOG {
            self.lost += 1;
            return;
        }
        self.backlog.push_back(told);
        while let Ok(permit) = self.queue.try_reserve() {
            let Some(message) = self.backlog.pop_front() else { return };
            permit.send(message);
        }
    }
}
