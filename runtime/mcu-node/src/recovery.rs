//! Loss recovery for requests to a board. This module performs no I/O and reads no clock.
//!
//! A board answers every intact frame, in order. A *probe* is a frame without a message, which every firmware refuses.
//! If that refusal arrives before the response to an earlier request, the request or its response was lost. On a line
//! with recent losses a probe follows each request, so a loss costs one round trip instead of a timeout. A timeout
//! sends only a probe, so a slow board neither repeats its work nor counts as noise.

use std::time::{Duration, Instant};

use husk_mcu_wire::frame::{self, Frame, MAX_FRAME, MAX_PART, Reader};

/// Minimum probe timeout on a line with recent losses, and on any other.
const NOISY_TIMEOUT: Duration = Duration::from_millis(5);
const CLEAN_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of bytes on the line over which losses are averaged.
const WINDOW: f32 = 8192.0;
/// Losses per window from which a probe after each request is cheaper than the timeouts.
const PROBING_LOSSES: f32 = 0.25;
/// Losses per window from which a line is reported as noisy, until probing stops.
const NOISY_LOSSES: f32 = 5.0;

/// A message with its version.
pub type Message = (u8, Vec<u8>);

/// An estimate of the losses on a line.
#[derive(Clone, Copy, Debug, Default)]
pub struct Noise {
    /// Moving average of the lost frames per [`WINDOW`].
    losses: f32,
    is_high: bool,
}

impl Noise {
    /// Returns whether the line loses enough frames to need attention.
    pub fn is_high(self) -> bool {
        self.is_high
    }

    /// Returns the number of bytes to write per request. Shorter frames are more likely to arrive intact.
    pub fn part_size(self) -> usize {
        match self.losses {
            ..8.0 => MAX_PART,
            8.0..40.0 => 160,
            _ => 64,
        }
    }

    fn count_bytes(&mut self, bytes: usize) {
        self.losses *= WINDOW / (WINDOW + bytes as f32);
        self.is_high &= self.losses >= PROBING_LOSSES;
    }

    fn count_loss(&mut self) {
        self.losses += 1.0;
        self.is_high |= self.losses >= NOISY_LOSSES;
    }
}

/// Whether a request may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The request is repeated whenever a probe shows a loss.
    Repeated,
    /// The request is repeated after each timeout, without probes.
    Timed,
    /// The request is not idempotent, or its transport loses nothing.
    Once,
}

/// The probing of the latest transmission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probing {
    Never,
    /// A timeout repeats the request instead.
    Replaced,
    AfterTimeout,
    AtOnce,
    /// The immediate probe got no response. On a half-duplex line, it has collided with the board's response.
    Unanswered,
}

/// The client's state of a line, with one request in flight.
#[derive(Debug)]
pub struct Recovery {
    reader: Reader,
    noise: Noise,
    /// Smoothed round-trip time.
    round_trip: Duration,
    /// The encoded request, and its sequence number.
    request: Vec<u8>,
    sequence: u16,
    /// Sequence number of the probes that follow the latest transmission.
    probe: u16,
    probing: Probing,
    sent: Instant,
    timeout: Duration,
    deadline: Instant,
    output: Vec<u8>,
}

impl Recovery {
    /// Creates the state. `sequence` must be random, so that a response to the previous client is ignored.
    pub fn new(sequence: u16, now: Instant) -> Self {
        Self {
            reader: Reader::default(),
            noise: Noise::default(),
            round_trip: Duration::ZERO,
            request: Vec::new(),
            sequence,
            probe: sequence,
            probing: Probing::Never,
            sent: now,
            timeout: CLEAN_TIMEOUT,
            deadline: now,
            output: Vec::new(),
        }
    }

    /// Returns the current estimate of the losses.
    pub fn noise(&self) -> Noise {
        self.noise
    }

    /// Starts a request. Returns `None` if it does not fit into a frame.
    pub fn start(&mut self, version: u8, message: &[u8], delivery: Delivery, now: Instant) -> Option<()> {
        self.sequence = self.probe.wrapping_add(1);
        self.probe = self.sequence;
        self.request = Frame { version, sequence: self.sequence, message }.write(&mut [0; MAX_FRAME])?.to_vec();

        let probing = match delivery {
            Delivery::Once => Probing::Never,
            Delivery::Timed => Probing::Replaced,
            Delivery::Repeated if self.noise.losses >= PROBING_LOSSES => Probing::AtOnce,
            Delivery::Repeated => Probing::AfterTimeout,
        };
        self.reset_timeout(probing);
        self.transmit(probing, now);
        Some(())
    }

    /// Returns the bytes to send now, which may be none, and the time by which to call this method again.
    pub fn poll(&mut self, now: Instant) -> (Vec<u8>, Instant) {
        if now >= self.deadline {
            self.timeout = (self.timeout * 2).min(MAX_TIMEOUT);
            self.deadline = now + self.timeout;
            if self.probing == Probing::AtOnce {
                self.probing = Probing::Unanswered;
            }
            match self.probing {
                Probing::Never => {}
                Probing::Replaced => self.output.clone_from(&self.request),
                _ => self.queue_probe(),
            }
        }
        (std::mem::take(&mut self.output), self.deadline)
    }

    /// Consumes received bytes, and returns the response once it is complete.
    pub fn receive(&mut self, bytes: &[u8], now: Instant) -> Option<Message> {
        self.noise.count_bytes(bytes.len());

        for byte in bytes {
            let Some(frame) = self.reader.feed(*byte) else { continue };
            if frame.sequence == self.sequence {
                self.round_trip = (self.round_trip * 7 + now.duration_since(self.sent)) / 8;
                return Some((frame.version, frame.message.to_vec()));
            }
            if frame.sequence == self.probe {
                self.retransmit(now);
            }
        }
        None
    }

    fn retransmit(&mut self, now: Instant) {
        match self.probing {
            Probing::Never | Probing::Replaced => return,
            // The probe may have caused this loss, which therefore does not count.
            Probing::Unanswered => return self.transmit(Probing::AfterTimeout, now),
            Probing::AtOnce => self.reset_timeout(Probing::AtOnce),
            Probing::AfterTimeout => {}
        }

        self.noise.count_loss();
        self.transmit(Probing::AtOnce, now);
    }

    fn reset_timeout(&mut self, probing: Probing) {
        let minimum = if probing == Probing::AtOnce { NOISY_TIMEOUT } else { CLEAN_TIMEOUT };
        self.timeout = (self.round_trip * 2).clamp(minimum, MAX_TIMEOUT);
    }

    fn transmit(&mut self, probing: Probing, now: Instant) {
        self.probing = probing;
        self.probe = self.probe.wrapping_add(1);
        self.sent = now;
        self.deadline = now + self.timeout;

        self.noise.count_bytes(self.request.len());
        self.output.clone_from(&self.request);
        if probing == Probing::AtOnce {
            self.queue_probe();
        }
    }

    fn queue_probe(&mut self) {
        let probe = Frame { version: frame::VERSION, sequence: self.probe, message: &[] };
        self.output.extend_from_slice(probe.write(&mut [0; MAX_FRAME]).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
