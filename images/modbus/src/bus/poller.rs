//! The polling schedule of one device, and the assembly of its readings.

use std::rc::Rc;
use std::time::Duration;

use husk_guest::{info, warn};

use super::frame::Response;
use super::health::Health;
use super::plan::{self, Block, Group};
use super::{Failure, Reading};
use crate::map::Device;
use crate::value::{self, Value};

/// Maximum time until an unanswered poll is repeated, so that a long interval does not prolong an outage.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Numbers of requests by result, and of polls that did not take place.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub(crate) ok: u64,
    pub(crate) exception: u64,
    pub(crate) timeout: u64,
    pub(crate) invalid: u64,
    pub(crate) unreachable: u64,
    pub(crate) skipped_polls: u64,
}

impl Counters {
    pub(super) fn record(&mut self, response: &Response) {
        *match response {
            Ok(_) => &mut self.ok,
            Err(Failure::Exception(_)) => &mut self.exception,
            Err(Failure::Timeout) => &mut self.timeout,
            Err(Failure::Invalid | Failure::Busy | Failure::NotFinite) => &mut self.invalid,
            Err(Failure::Link(_)) => &mut self.unreachable,
        } += 1;
    }
}

struct Schedule {
    group: Group,
    due: Duration,
}

pub(crate) struct Poller {
    pub(crate) device: Rc<Device>,
    pub(crate) counters: Counters,
    /// Whether the device responded throughout its latest poll, or `None` before the first.
    pub(crate) is_up: Option<bool>,
    /// The latest result of each register.
    pub(crate) latest: Vec<Option<Result<Value, Failure>>>,
    pub(super) health: Health,
    /// The groups in the order in which they are due. The first one is being polled.
    schedules: Vec<Schedule>,
    /// Index of the next block of the first group.
    position: usize,
}

impl Poller {
    pub(super) fn new(device: Rc<Device>, now: Duration) -> Self {
        Self {
            counters: Counters::default(),
            is_up: None,
            latest: vec![None; device.registers.len()],
            health: Health::new(&device, now),
            schedules: plan::groups(&device).into_iter().map(|group| Schedule { group, due: now }).collect(),
            position: 0,
            device,
        }
    }

    /// Returns the poller for a new description of the same unit.
    pub(super) fn reconfigured(self, device: Rc<Device>, now: Duration) -> Self {
        if self.device == device {
            return Self { device, ..self };
        }
        Self { counters: self.counters, health: self.health, is_up: self.is_up, ..Self::new(device, now) }
    }

    pub(super) fn due(&self) -> Duration {
        self.schedules[0].due.max(self.health.not_before)
    }

    pub(super) fn next_block(&self) -> &Block {
        &self.schedules[0].group.blocks[self.position]
    }

    /// Starts the current poll again, so that a reading does not mix values from before and after a back-off.
    pub(super) fn restart(&mut self) {
        self.position = 0;
    }

    /// Processes the response for [`next_block`](Self::next_block). Returns the reading if that ends the poll.
    pub(super) fn process(&mut self, response: Response, now: Duration) -> Option<Reading> {
        match response {
            Err(failure) if !failure.is_from_device() => return Some(self.abort(&failure, now)),
            Err(failure @ Failure::Exception(2 | 3)) if self.next_block().registers.len() > 1 => self.split(&failure),
            response => self.store(&response),
        }
        if self.position < self.schedules[0].group.blocks.len() {
            return None;
        }

        self.health.failures = 0;
        if self.is_up.replace(true) != Some(true) {
            info!("{}: the device responds", self.device.name);
        }
        Some(self.finish(now))
    }

    /// Fails the rest of the poll without sending its requests, each of which would occupy the bus for a timeout.
    fn abort(&mut self, failure: &Failure, now: Duration) -> Reading {
        if self.is_up.replace(false) != Some(false) {
            warn!("{}: cannot read {}: {failure}; {}", self.device.name, self.next_block(), failure.remedy());
        }

        for &index in self.schedules[0].group.blocks[self.position..].iter().flat_map(|block| &block.registers) {
            self.latest[index] = Some(Err(failure.clone()));
        }
        self.finish(now)
    }

    /// Replaces a merged read that the device rejects, so that one wrong address does not hide its neighbours.
    fn split(&mut self, failure: &Failure) {
        let block = self.next_block();
        warn!("{}: cannot read {block}: {failure}; reading these registers separately", self.device.name);

        let parts: Vec<_> = block.registers.iter().map(|&index| Block::from_register(&self.device, index)).collect();
        self.schedules[0].group.blocks.splice(self.position..=self.position, parts);
    }

    fn store(&mut self, response: &Response) {
        let block = &self.schedules[0].group.blocks[self.position];
        for &index in &block.registers {
            let register = &self.device.registers[index];
            let result = response.as_ref().map_err(Failure::clone).and_then(|words| {
                let words = &words[usize::from(register.address - block.first)..][..register.count.into()];
                value::decode(register, words).ok_or(Failure::NotFinite)
            });

            if let Err(failure) = &result
                && self.latest[index].as_ref() != Some(&result)
            {
                warn!("{}: {}: {failure}; {}", self.device.name, register.name, failure.remedy());
            }
            self.latest[index] = Some(result);
        }
        self.position += 1;
    }

    fn finish(&mut self, now: Duration) -> Reading {
        let Schedule { group, due } = self.schedules.remove(0);
        let indices = group.blocks.iter().flat_map(|block| &block.registers);
        let results = indices.filter_map(|&index| Some((index, self.latest[index].clone()?))).collect();

        // Polls stay on their grid, and the missed ones are not made up for.
        let skipped = now.saturating_sub(due).as_nanos() / group.interval.as_nanos();
        let due = due + Duration::from_nanos_u128(group.interval.as_nanos() * (skipped + 1));
        let due = if self.is_up == Some(true) { due } else { due.min(now + RETRY_INTERVAL) };
        self.counters.skipped_polls += skipped as u64;

        let place = self.schedules.partition_point(|other| other.due <= due);
        self.schedules.insert(place, Schedule { group, due });
        self.position = 0;
        Reading { device: self.device.clone(), results }
    }
}
