//! The polling schedule of one device, and its reaction to failures.
//!
//! An unanswered read is repeated. If it stays unanswered, probes of other addresses decide whether the block or the
//! whole device is at fault, and only that backs off.

use std::rc::Rc;
use std::time::Duration;

use guest_support::alarm::LASTING;
use guest_support::duties::{Debounced, State};
use husk_guest::{info, warn};

use super::faults::Faults;
use super::plan::{self, Block, Group, Span};
use super::poll::Poll;
use super::{Failure, Reading, Response};
use crate::map::{Device, Register};
use crate::value::{DecodeError, Value};

/// Maximum time until an unanswered poll is repeated, so that a long interval does not prolong an outage.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Step by which the pause grows before each repetition of a read that failed without a timeout.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Number of unanswered probes after which a device is dead.
const PROBES: u32 = 2;

const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Maximum back-off, in timeouts of the device.
const MAX_BACKOFF_TIMEOUTS: u32 = 30;

/// Numbers of requests by result, of polls that did not take place, and of values that could not be read.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) ok: u64,
    pub(crate) exception: u64,
    pub(crate) timeout: u64,
    pub(crate) invalid: u64,
    pub(crate) unreachable: u64,
    pub(crate) retries: u64,
    pub(crate) skipped_polls: u64,
    pub(crate) missing_values: u64,
}

impl Counters {
    pub(super) fn record(&mut self, response: &Response) {
        *match response {
            Ok(_) => &mut self.ok,
            Err(Failure::Exception(_)) => &mut self.exception,
            Err(Failure::Timeout) => &mut self.timeout,
            Err(Failure::Invalid | Failure::Busy | Failure::Value(_)) => &mut self.invalid,
            Err(Failure::Link(_) | Failure::Interrupted) => &mut self.unreachable,
        } += 1;
    }
}

struct Schedule {
    group: Group,
    due: Duration,
}

#[derive(Clone)]
enum Health {
    Alive,
    /// The current block has ended with this failure, and probes are being sent.
    Suspect(Failure),
    /// Each poll starts with one probe, and ends if that is unanswered.
    Dead,
}

pub(crate) struct Poller {
    pub(crate) device: Rc<Device>,
    pub(crate) counters: Counters,
    /// Whether the device returns data for any register, or `None` before the first poll.
    pub(crate) is_up: Option<bool>,
    /// The latest result of each register.
    pub(crate) latest: Vec<Option<Result<Value, Failure>>>,
    /// The time since which at least one register has been failing.
    pub(crate) failing_since: Option<Duration>,
    /// The latest read to which the device has responded.
    pub(super) answered: Option<Span>,
    /// Whether every register has been polled, and the next poll has sent nothing yet.
    pub(super) is_between_polls: bool,
    /// The state of each register in the polls to which the device has responded.
    duties: Vec<Debounced>,
    /// The symptom of the unanswered requests, until the device has completed a poll.
    silence: Option<&'static str>,
    health: Health,
    /// Number of consecutive failures in the current state of health.
    failures: u32,
    /// Number of unanswered probes since the latest response.
    probes: usize,
    not_before: Duration,
    faults: Faults,
    /// The groups in the order in which they are due.
    schedules: Vec<Schedule>,
    /// The poll of the first group, once it has started.
    poll: Option<Poll>,
}

impl Poller {
    pub(super) fn new(device: Rc<Device>, now: Duration) -> Self {
        Self {
            counters: Counters::default(),
            is_up: None,
            latest: vec![None; device.registers.len()],
            failing_since: None,
            answered: None,
            is_between_polls: false,
            duties: vec![Debounced::default(); device.registers.len()],
            silence: None,
            health: Health::Alive,
            failures: 0,
            probes: 0,
            not_before: now,
            faults: Faults::default(),
            schedules: plan::groups(&device).into_iter().map(|group| Schedule { group, due: now }).collect(),
            poll: None,
            device,
        }
    }

    /// Returns the poller for a new description of the same unit.
    pub(super) fn reconfigured(self, device: Rc<Device>, now: Duration) -> Self {
        if self.device == device {
            return Self { device, ..self };
        }
        Self { counters: self.counters, is_up: self.is_up, ..Self::new(device, now) }
    }

    /// Returns the first register whose latest read has failed.
    pub(crate) fn failure(&self) -> Option<(&Register, &Failure)> {
        let mut results = self.device.registers.iter().zip(&self.latest);
        results.find_map(|(register, result)| match result {
            Some(Err(failure)) if failure.is_loss() => Some((register, failure)),
            _ => None,
        })
    }

    /// Returns whether every readable register has a result, or the device has failed as a whole.
    pub(crate) fn is_tried(&self) -> bool {
        let mut results = self.device.registers.iter().zip(&self.latest);
        let is_dead = matches!(self.health, Health::Dead) && self.is_up == Some(false);
        is_dead || results.all(|(register, result)| result.is_some() || !register.is_readable)
    }

    /// Returns the state of the device as a duty, or `None` if no read has ended yet.
    pub(crate) fn state(&self) -> Option<State> {
        if self.latest.iter().all(Option::is_none) {
            return if self.answered.is_some() { Some(State::Ok) } else { self.silence.map(State::Failing) };
        }
        if self.is_up == Some(true) {
            return Some(State::Ok);
        }

        let symptom = self.silence.or_else(|| self.failure().map(|(_, failure)| failure.symptom()));
        symptom.map(State::Failing)
    }

    /// Returns the registers that keep failing while the device responds.
    pub(crate) fn failing_registers(&self, now: Duration) -> impl Iterator<Item = (&Register, State)> {
        let duties = self.device.registers.iter().zip(&self.duties);
        duties.filter_map(move |(register, duty)| Some((register, duty.get(now).filter(|state| *state != State::Ok)?)))
    }

    /// Returns the number of registers that are read, apart from brief failures.
    pub(crate) fn working_registers(&self, now: Duration) -> usize {
        let working = self.duties.iter().filter(|duty| duty.get(now) == Some(State::Ok));
        if self.is_up == Some(true) { working.count() } else { 0 }
    }

    pub(crate) fn is_write_only(&self) -> bool {
        self.schedules.is_empty()
    }

    /// Returns whether the next read is likely to occupy the bus for a timeout.
    pub(super) fn is_unresponsive(&self) -> bool {
        match self.health {
            Health::Alive => self.answered.is_none() && self.failures >= 2,
            Health::Suspect(_) => self.answered.is_none(),
            Health::Dead => true,
        }
    }

    /// Returns the earliest time of the next read.
    pub(super) fn due(&self) -> Option<Duration> {
        Some(self.schedules.first()?.due.max(self.not_before))
    }

    /// Starts a poll that is due, and passes over the blocks that back off. Returns the readings if none remains.
    pub(super) fn advance(&mut self, now: Duration) -> Vec<Reading> {
        if self.poll.is_none() && self.due().is_some_and(|due| due <= now) {
            self.poll = Some(Poll::new(&self.schedules[0].group, now));
        }

        // A value is read apart from its scale factor only if the device has just rejected their common read.
        while let Some(poll) = self.poll.as_mut().filter(|_| matches!(self.health, Health::Alive))
            && let Some(block) = poll.current()
            && let Some(failure) = self.faults.active(block.span, now)
            && (block.has_smaller_parts() || !failure.is_from_device())
        {
            poll.split_or_fail(&self.device, failure.clone(), now);
        }

        let finished = self.poll.take_if(|poll| poll.current().is_none());
        finished.map(|poll| self.finish(&poll, now)).unwrap_or_default()
    }

    /// Ends the poll in progress, and returns its readings if it has received anything.
    pub(super) fn interrupt(&mut self, now: Duration) -> Vec<Reading> {
        let Some(mut poll) = self.poll.take().filter(Poll::has_data) else { return Vec::new() };

        poll.fail_rest(&Failure::Interrupted, now);
        poll.readings(&self.device, now)
    }

    /// Returns the next read of the poll in progress.
    pub(super) fn next_span(&self) -> Option<Span> {
        let current = self.poll.as_ref()?.current()?.span;
        Some(if matches!(self.health, Health::Alive) { current } else { self.probe(current) })
    }

    /// Returns a read that tests the device. Probes rotate, because a device may ignore any part of its map.
    fn probe(&self, current: Span) -> Span {
        let turn = self.probes / 2;
        let is_useful = |span: &Span| *span != current || matches!(self.health, Health::Dead);
        let candidates: Vec<_> = match self.answered.filter(is_useful) {
            _ if self.probes % 2 == 1 => {
                let registers = self.device.registers.iter().rev().filter(|register| register.is_readable);
                registers.map(Span::from_register).filter(is_useful).collect()
            }
            Some(answered) => return answered,
            None => self.blocks().map(|block| block.span).filter(is_useful).collect(),
        };
        turn.checked_rem(candidates.len()).map_or(current, |index| candidates[index])
    }

    fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.schedules.iter().flat_map(|schedule| &schedule.group.blocks)
    }

    /// Processes the result of the read of [`next_span`](Self::next_span).
    pub(super) fn process(&mut self, span: Span, response: Response, now: Duration) {
        let Some(current) = self.poll.as_ref().and_then(Poll::current).map(|block| block.span) else { return };
        if let Err(failure) = &response
            && !failure.is_from_device()
        {
            return self.process_silence(current, failure.clone(), now);
        }

        self.answered = Some(span);
        self.probes = 0;
        match std::mem::replace(&mut self.health, Health::Alive) {
            Health::Alive => {}
            _ if span == current => self.failures = 0,
            Health::Suspect(failure) => return self.settle(Err(failure), now),
            Health::Dead => return self.failures = 0,
        }

        match response {
            Err(failure) if failure.is_transient() && self.failures < self.retries(current) => {
                self.retry(&failure, now)
            }
            response => self.settle(response, now),
        }
    }

    /// Processes the failure to send a request, which no choice of addresses can avoid.
    pub(super) fn process_unsent(&mut self, failure: Failure, now: Duration) {
        // A server with a single connection may not have noticed the end of the previous one.
        let was_reachable = matches!(self.health, Health::Alive) && self.answered.is_some();
        if was_reachable && failure != Failure::Busy && self.failures < self.device.retries.min(2) {
            self.retry(&failure, now);
        } else {
            self.abort(&failure, now);
        }
    }

    fn process_silence(&mut self, current: Span, failure: Failure, now: Duration) {
        self.silence.get_or_insert(failure.symptom());
        self.probes = self.probes.wrapping_add(usize::from(!matches!(self.health, Health::Alive)));
        match self.health {
            Health::Alive if self.failures < self.retries(current) => self.retry(&failure, now),
            Health::Alive if self.device.registers.len() > 1 => {
                self.health = Health::Suspect(failure);
                self.failures = 0;
                self.not_before = now;
            }
            Health::Suspect(_) if self.failures + 1 < PROBES => self.retry(&failure, now),
            _ => self.abort(&failure, now),
        }
    }

    /// Returns the number of repetitions for a read. Addresses that the device seems to ignore get none.
    fn retries(&self, span: Span) -> u32 {
        let has_worked = |index: usize| matches!(self.latest[index], Some(Ok(_)));
        let is_doubtful = self.poll.as_ref().is_some_and(|poll| {
            poll.has_silent_block && poll.current().is_some_and(|block| !block.registers().all(has_worked))
        });
        if is_doubtful || self.faults.is_silent(span) { 0 } else { self.device.retries }
    }

    fn retry(&mut self, failure: &Failure, now: Duration) {
        self.failures += 1;
        self.counters.retries += 1;

        // Even without a pause, this lets the devices that are due by now go first.
        self.not_before = now + if *failure == Failure::Timeout { Duration::ZERO } else { RETRY_PAUSE * self.failures };
    }

    /// Ends the current block of a device that is alive.
    fn settle(&mut self, response: Response, now: Duration) {
        self.failures = 0;
        let Some(poll) = &mut self.poll else { return };
        let Some(block) = poll.current() else { return };
        let span = block.span;

        match response {
            Err(failure) if !failure.is_from_device() => {
                poll.has_silent_block = true;
                poll.is_worth_repeating |= self.faults.record(span, &failure, self.device.timeout, now);
                poll.split_or_fail(&self.device, failure, now);
            }
            Err(failure @ Failure::Exception(2..=4)) if !block.split(&self.device).is_empty() => {
                let is_outermost = !self.faults.covers(span);
                if self.faults.record(span, &failure, self.device.timeout, now) && is_outermost {
                    warn!("{}: cannot read {span}: {failure}; reading it in parts for now", self.device.name);
                }
                poll.split_or_fail(&self.device, failure, now);
            }
            response => {
                self.faults.clear(span);
                poll.is_worth_repeating |= response.as_ref().is_err_and(Failure::is_transient);
                poll.store(response, now);
            }
        }
    }

    /// Fails the rest of the poll without sending its requests, each of which would occupy the bus for a timeout.
    fn abort(&mut self, failure: &Failure, now: Duration) {
        let Some(poll) = &mut self.poll else { return };
        if !matches!(std::mem::replace(&mut self.health, Health::Dead), Health::Dead) {
            self.failures = 0;
            if let Some(block) = poll.current() {
                warn!("{}: cannot read {}: {failure}; {}", self.device.name, block.span, failure.remedy());
            }
        }

        let timeouts = 2_u32.saturating_pow(self.failures).min(MAX_BACKOFF_TIMEOUTS);
        self.not_before = now + (self.device.timeout * timeouts).min(MAX_BACKOFF);
        self.failures = self.failures.saturating_add(1);

        self.silence = Some(failure.symptom());
        poll.is_worth_repeating = true;
        poll.fail_rest(failure, now);
    }

    fn finish(&mut self, poll: &Poll, now: Duration) -> Vec<Reading> {
        let is_alive = matches!(self.health, Health::Alive);
        let mut readings = poll.readings(&self.device, now);
        for (index, result) in readings.iter().flat_map(|reading| &reading.results) {
            self.counters.missing_values += u64::from(result.as_ref().is_err_and(Failure::is_loss));

            if is_alive {
                let failure = result.as_ref().err().filter(|failure| failure.is_loss());
                let state = failure.map_or(State::Ok, |failure| State::Failing(failure.symptom()));
                self.duties[*index].update(now, state, LASTING);
            }

            let previous = self.latest[*index].replace(result.clone());
            if let Err(failure) = result
                && is_alive
                && previous.as_ref() != Some(result)
            {
                self.log(*index, failure);
            }
        }

        self.silence.take_if(|_| is_alive);
        let has_data = self.latest.iter().any(|result| matches!(result, Some(Ok(_) | Err(Failure::Value(_)))));
        let is_up = is_alive && has_data;
        if self.is_up.replace(is_up) != Some(true) && is_up {
            info!("{}: the device responds", self.device.name);
        }

        let mut results = self.device.registers.iter().zip(&self.latest);
        self.is_between_polls = results.all(|(register, result)| result.is_some() || !register.is_readable);

        self.failing_since = self.failure().map(|_| self.failing_since.unwrap_or(poll.started));

        readings[0].skipped_polls = self.reschedule(poll, now);
        readings
    }

    fn log(&self, index: usize, failure: &Failure) {
        let register = &self.device.registers[index];
        let remedy = match failure {
            Failure::Value(DecodeError::NotAvailable | DecodeError::FactorChanged) => return,
            _ if failure.is_from_device() => failure.remedy(),
            _ => "the device responds for other registers, so check `table` and `address`",
        };

        let hint = register.table.address_hint(register.address).map(|hint| format!(" ({hint})"));
        warn!("{}: {}: {failure}; {remedy}{}", self.device.name, register.name, hint.unwrap_or_default());
    }

    /// Keeps polls on their grid. A poll may start late. Returns the number of intervals that passed without a start.
    fn reschedule(&mut self, poll: &Poll, now: Duration) -> u64 {
        let Schedule { group, due } = self.schedules.remove(0);
        let skipped = poll.started.saturating_sub(due).as_nanos() / group.interval.as_nanos();
        let due = due + Duration::from_nanos_u128(group.interval.as_nanos() * (skipped + 1));
        let due = if poll.is_worth_repeating { due.min(now + RETRY_INTERVAL) } else { due };
        self.counters.skipped_polls += skipped as u64;
        self.not_before = self.not_before.max(now);

        let place = self.schedules.partition_point(|other| other.due <= due);
        self.schedules.insert(place, Schedule { group, due });
        skipped as u64
    }
}
