//! Spaces out messages, at the configured rates and at one that is learned from the broker's losses.

use std::collections::VecDeque;
use std::time::Duration;

use husk_guest::warn;

use crate::budget::Budget;
use crate::settings::Settings;

const SECOND: Duration = Duration::from_secs(1);
/// Lateness of a wake-up that costs no throughput.
const BURST: Duration = Duration::from_millis(20);
/// Limits of the learned rate, in messages per second. A single loss in light traffic yields the first.
const MIN_INITIAL_RATE: f64 = 10.0;
const MIN_RATE: f64 = 0.5;
const MAX_RATE: usize = 8192;
/// Time after a loss during which the rate grows by 1 % per second of sending. Later, it grows by 10 %.
const CAUTION: Duration = Duration::from_secs(30);
/// A broker has a rate limit if it closes this many connections in a row, each within a second and after a burst.
const MAX_CUT_BURSTS: u32 = 3;

pub(super) struct Pacer {
    configured: Option<f64>,
    byte_rate: Option<f64>,
    learned: Option<f64>,
    /// Number of connections in a row that ended after one burst, and the rate that was learned from that.
    cut_bursts: u32,
    safe_rate: Option<f64>,
    slowed_at: Duration,
    budget: Budget,
    /// Times of the acknowledgements in the second before the latest one.
    acks: VecDeque<Duration>,
}

impl Pacer {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            configured: settings.max_rate,
            byte_rate: settings.max_byte_rate,
            learned: None,
            cut_bursts: 0,
            safe_rate: None,
            slowed_at: Duration::ZERO,
            budget: Budget::new(BURST),
            acks: VecDeque::new(),
        }
    }

    /// Returns the current limit in messages per second.
    pub(super) fn rate(&self) -> Option<f64> {
        self.learned.or(self.configured)
    }

    pub(super) fn available_at(&self) -> Duration {
        self.budget.available_at()
    }

    /// Returns the number of messages that the broker acknowledged in its last active second.
    pub(super) fn throughput(&self) -> usize {
        self.acks.len()
    }

    pub(super) fn sent(&mut self, bytes: usize, now: Duration) {
        let for_bytes = self.byte_rate.map_or(0.0, |rate| bytes as f64 / rate);
        self.budget.spend(Duration::from_secs_f64(self.rate().map_or(0.0, f64::recip).max(for_bytes)), now);
    }

    pub(super) fn acknowledged(&mut self, now: Duration) {
        while self.acks.len() >= MAX_RATE || self.acks.front().is_some_and(|time| now - *time >= SECOND) {
            self.acks.pop_front();
        }
        self.acks.push_back(now);

        let step = if now - self.slowed_at < CAUTION { 0.01 } else { 0.1 };
        let limit = self.configured.unwrap_or(MAX_RATE as f64);
        self.learned = self.learned.map(|rate| rate + step).filter(|rate| *rate < limit);
        self.safe_rate = self.learned.and(self.safe_rate);
    }

    /// Reacts to the loss of a message, unless that was sent before the last reaction.
    pub(super) fn slow_down(&mut self, sent_at: Duration, throughput: usize, now: Duration) {
        if sent_at < self.slowed_at {
            return;
        }
        if self.learned.is_none() {
            warn!("the broker drops messages, so the bridge slows down; set MQTT_MAX_RATE below the broker's limit");
        }

        let estimate = match self.rate() {
            Some(rate) => (throughput as f64).clamp(rate / 2.0, rate),
            None => (throughput as f64).max(MIN_INITIAL_RATE),
        };
        self.learned = Some((0.9 * estimate).max(MIN_RATE).min(self.configured.unwrap_or(f64::MAX)));
        self.slowed_at = now;
    }

    /// Reacts to a connection that has ended in the middle of ordinary messages. Some brokers enforce their limit so.
    pub(super) fn connection_cut(&mut self, lifetime: Duration, delivered: usize, now: Duration) {
        self.cut_bursts = if delivered > 1 && lifetime < SECOND { self.cut_bursts + 1 } else { 0 };

        // A bad link has the same symptom, so repeated cuts must not lower the rate any further.
        if let Some((learned, safe)) = self.learned.zip(self.safe_rate) {
            self.learned = Some(learned.min(safe));
            self.slowed_at = now;
        } else if self.cut_bursts >= MAX_CUT_BURSTS {
            self.slow_down(now, delivered, now);
            self.safe_rate = self.learned;
        }
    }

    /// Discards the learned rate, because the acknowledgements were late and not lost.
    pub(super) fn undo(&mut self) {
        self.learned = None;
    }
}
