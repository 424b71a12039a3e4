//! Sends batches to the receiver, and queues those that it does not take.

use husk_images::{Poster, Reply};
use husk_util::Uplink;
use husk_util::task::spawn_blocking;
use tokio::time::Instant;

use super::outcome::{Outcome, PartialSuccess, Step};
use super::queue::{Batch, Queue, Signal};
use crate::config::otlp::OtlpSettings;

/// The batches that are not delivered yet, and the client that sends them.
pub(super) struct Delivery {
    settings: OtlpSettings,
    uplink: Uplink,
    poster: Option<Poster>,
    pub(super) queue: Queue,
    /// The new batches that are neither delivered nor queued yet.
    pub(super) unsent: Vec<Batch>,
    /// The state of each signal. A receiver may take only one of them.
    states: [SignalState; 2],
}

#[derive(Default)]
struct SignalState {
    /// The last failure, until it ends.
    failure: Option<String>,
    /// The end of the delay that the receiver has requested with `Retry-After`.
    not_before: Option<Instant>,
    /// Whether the last accepted batch was a partial success.
    was_partial: bool,
    /// Number of records that partial successes have rejected.
    rejected: u64,
}

impl Delivery {
    pub(super) fn new(settings: OtlpSettings, uplink: Uplink, queue: Queue) -> Self {
        Self { settings, uplink, poster: None, queue, unsent: Vec::new(), states: Default::default() }
    }

    pub(super) fn is_failing(&self, signal: Signal) -> bool {
        self.states[signal as usize].failure.is_some()
    }

    /// Returns the number of log records or data points that the receiver has rejected in batches that it accepted.
    pub(super) fn rejected(&self, signal: Signal) -> u64 {
        self.states[signal as usize].rejected
    }

    /// Sends the batches of a signal, oldest first. A backlog is interrupted when `must_yield` returns true.
    pub(super) async fn deliver(&mut self, signal: Signal, must_yield: &(dyn Fn() -> bool + Sync)) {
        if self.states[signal as usize].not_before.is_some_and(|time| Instant::now() < time) {
            return;
        }
        // Only queued batches can pass a rejected one.
        if self.is_failing(signal) {
            self.queue_unsent(signal).await;
        }

        while let Some(batch) = self.queue.get(signal, 0).await {
            let has_advanced = match self.send(&batch).await {
                Outcome::Accepted | Outcome::Invalid => {
                    self.queue.remove(signal, 0).await;
                    true
                }
                Outcome::Rejected => self.handle_rejection(signal).await,
                Outcome::Unavailable => false,
            };
            if !has_advanced || must_yield() {
                break;
            }
        }

        while self.queue.count(signal) == 0
            && let Some(index) = self.unsent.iter().position(|batch| batch.signal == signal)
            && let Outcome::Accepted | Outcome::Invalid = self.send(&self.unsent[index].clone()).await
        {
            self.unsent.remove(index);
        }
    }

    pub(super) async fn queue_unsent(&mut self, signal: Signal) {
        while let Some(index) = self.unsent.iter().position(|batch| batch.signal == signal) {
            let batch = self.unsent.remove(index);
            self.queue.push(batch).await;
        }
    }

    /// Takes the next step for the oldest batch of a signal. Returns whether the delivery continues in this interval.
    async fn handle_rejection(&mut self, signal: Signal) -> bool {
        let later = self.queue.count(signal).saturating_sub(1);
        let step = self.queue.rejections(signal).map_or(Step::Wait, |rejections| rejections.next_step(later));

        match step {
            Step::Resend => true,
            Step::Wait => false,
            Step::Drop => {
                tracing::warn!(
                    path = signal.path(),
                    "the OTLP receiver keeps rejecting a batch and accepts later ones; dropping it; see the receiver's log"
                );
                self.queue.dropped += 1;
                self.queue.remove(signal, 0).await;
                true
            }
            Step::Probe(position) => {
                let Some(batch) = self.queue.get(signal, position).await else { return false };
                let (outcome, _) = self.attempt(&batch).await;
                if let Outcome::Accepted | Outcome::Invalid = outcome {
                    self.queue.remove(signal, position).await;
                }

                if let Some(rejections) = self.queue.rejections(signal) {
                    rejections.record_probe(outcome);
                }
                outcome == Outcome::Accepted
            }
        }
    }

    /// Sends the oldest batch of a signal, and logs the start and the end of a failure.
    async fn send(&mut self, batch: &Batch) -> Outcome {
        let (outcome, failure) = self.attempt(batch).await;
        let known = &mut self.states[batch.signal as usize].failure;
        if outcome == Outcome::Invalid || failure == *known {
            return outcome;
        }

        let path = batch.signal.path();
        match &failure {
            Some(cause) => tracing::warn!(path, "cannot reach the OTLP receiver, and queueing the data: {cause}"),
            None => tracing::info!(path, "the OTLP receiver accepts data again"),
        }
        *known = failure;
        outcome
    }

    /// Sends a batch and counts its losses. Also returns the cause if the batch must be kept.
    async fn attempt(&mut self, batch: &Batch) -> (Outcome, Option<String>) {
        let Reply { status, retry_after, body, proxy_note } = match self.post(batch).await {
            Ok(reply) => reply,
            Err(cause) => return (Outcome::Unavailable, Some(cause)),
        };
        let state = &mut self.states[batch.signal as usize];

        match Outcome::from_status(status) {
            Outcome::Accepted => {
                let partial = PartialSuccess::parse(&body);
                let was_partial = std::mem::replace(&mut state.was_partial, partial.is_some());
                if let Some(PartialSuccess { rejected, message }) = partial {
                    state.rejected = state.rejected.saturating_add(rejected);
                    if !was_partial {
                        let path = batch.signal.path();
                        tracing::warn!(path, "the OTLP receiver rejects {rejected} records of a batch: {message:?}");
                    }
                }
                (Outcome::Accepted, None)
            }
            Outcome::Invalid => {
                tracing::warn!("the OTLP receiver rejects a batch with {status}{proxy_note}; dropping it");
                self.queue.dropped += 1;
                (Outcome::Invalid, None)
            }
            outcome => {
                state.not_before = retry_after.map(|delay| Instant::now() + delay);
                let outcome = if retry_after.is_some() { Outcome::Unavailable } else { outcome };
                (outcome, Some(format!("it responded with {status}{proxy_note}")))
            }
        }
    }

    async fn post(&mut self, batch: &Batch) -> Result<Reply, String> {
        let poster = match &mut self.poster {
            Some(poster) => poster,
            empty => {
                let settings = self.settings.clone();
                let uplink = self.uplink.clone();
                let connected = spawn_blocking(move || connect(&settings, &uplink)).await;
                empty.insert(connected.map_err(|error| error.to_string())??)
            }
        };
        poster.post(batch.signal.path(), &batch.body).await
    }
}

fn connect(settings: &OtlpSettings, uplink: &Uplink) -> Result<Poster, String> {
    let own = settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let fixed = [("content-type", "application/json"), ("content-encoding", "gzip")];
    Poster::new(&settings.endpoint, own.chain(fixed), &uplink.trusting(settings.ca_file.as_deref()))
}

#[cfg(test)]
mod tests;
