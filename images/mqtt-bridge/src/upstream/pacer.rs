//! Spaces out messages, at the configured rates and at one that is learned from the broker's losses.

use std::collections::VecDeque;
use std::time::Duration;

use husk_guest::warn;

use crate::budget::Budget;
use crate::settings::Settings;

const SECOND: Duration = Duration::from_secs(1);
/// Time by which messages may be early. Larger bursts exceed a broker's limit when the link's delay varies.
const BURST: Duration = Duration::from_millis(20);
/// Lateness of a wake-up that the following messages make up for.
const MAX_LATENESS: Duration = Duration::from_millis(100);
/// Limits of the learned rate, in messages per second. A single loss in light traffic yields the first.
const MIN_INITIAL_RATE: f64 = 10.0;
const MIN_RATE: f64 = 0.5;
const MAX_RATE: usize = 8192;
/// Time after a loss during which the rate grows by 1 % per second of sending. Later, it grows by 10 %.
const CAUTION: Duration = Duration::from_secs(30);
/// Pause after a lower rate has not helped.
const TRIAL_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Pacer {
    configured: Option<f64>,
    byte_rate: Option<f64>,
    learned: Option<f64>,
    /// Number of messages that the last connection without a learned rate has delivered.
    baseline: usize,
    next_trial: Duration,
    slowed_at: Duration,
    budget: Budget,
    byte_budget: Budget,
    /// Times of the transmissions in the last second, newest first. A burst must not exceed the rate within it.
    sends: VecDeque<Duration>,
    /// Times of the acknowledgements in the second before the latest one.
    acks: VecDeque<Duration>,
}

impl Pacer {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            configured: settings.max_rate,
            byte_rate: settings.max_byte_rate,
            learned: None,
            baseline: 0,
            next_trial: Duration::ZERO,
            slowed_at: Duration::ZERO,
            budget: Budget::new(BURST),
            byte_budget: Budget::new(BURST),
            sends: VecDeque::new(),
            acks: VecDeque::new(),
        }
    }

    /// Returns the current limit in messages per second.
    pub(super) fn rate(&self) -> Option<f64> {
        self.learned.or(self.configured)
    }

    pub(super) fn available_at(&self) -> Duration {
        let oldest = self.rate().and_then(|rate| self.sends.get(rate.ceil() as usize - 1));
        let second_ends = oldest.map_or(Duration::ZERO, |time| *time + SECOND);
        self.budget.available_at().max(self.byte_budget.available_at()).max(second_ends)
    }

    /// Returns the number of messages that the broker acknowledged in its last active second.
    pub(super) fn throughput(&self) -> usize {
        self.acks.len()
    }

    pub(super) fn sent(&mut self, bytes: usize, now: Duration) {
        if let Some(rate) = self.byte_rate {
            self.byte_budget.spend(Duration::from_secs_f64(bytes as f64 / rate), now);
        }

        if let Some(rate) = self.rate() {
            let is_continuous = self.sends.front().is_some_and(|last| now - *last < SECOND);
            let start = if is_continuous { now.saturating_sub(MAX_LATENESS) } else { now };
            self.budget.spend(Duration::from_secs_f64(rate.recip()), start);

            self.sends.truncate(self.sends.partition_point(|time| now - *time < SECOND).min(MAX_RATE));
            self.sends.push_front(now);
        }
    }

    pub(super) fn acknowledged(&mut self, now: Duration) {
        while self.acks.len() >= MAX_RATE || self.acks.front().is_some_and(|time| now - *time >= SECOND) {
            self.acks.pop_front();
        }
        self.acks.push_back(now);

        let step = if now - self.slowed_at < CAUTION { 0.01 } else { 0.1 };
        let limit = self.configured.unwrap_or(MAX_RATE as f64);
        self.learned = self.learned.map(|rate| rate + step).filter(|rate| *rate < limit);
    }

    /// Reacts to the loss of a message, unless that was sent before the last reaction.
    pub(super) fn slow_down(&mut self, sent_at: Duration, throughput: usize, now: Duration) {
        if sent_at < self.slowed_at {
            return;
        }
        if self.learned.is_none() {
            warn!("messages get lost, so the bridge slows down; set MQTT_MAX_RATE below the broker's limit");
        }

        let estimate = match self.rate() {
            // `clamp` would link the formatting of floats for its panic.
            Some(rate) => (throughput as f64).max(rate / 2.0).min(rate),
            None => (throughput as f64).max(MIN_INITIAL_RATE),
        };
        self.learned = Some((0.9 * estimate).max(MIN_RATE).min(self.configured.unwrap_or(f64::MAX)));
        self.slowed_at = now;
    }

    /// Reacts to a connection that has ended during a backlog. Some brokers enforce their limit in that way.
    ///
    /// A bad link has the same symptom. But there, a lower rate gets fewer messages through each connection, not more.
    pub(super) fn connection_cut(&mut self, delivered: usize, now: Duration) {
        if self.learned.is_none() {
            self.baseline = delivered;
        }

        if delivered < self.baseline * 2 / 3 {
            self.learned = None;
            self.next_trial = now + TRIAL_INTERVAL;
        } else if now >= self.next_trial {
            self.slow_down(now, self.throughput(), now);
        }
    }
}
