//! One poll of a group: its remaining reads, and the decoding of its responses.

use std::rc::Rc;
use std::time::Duration;

use super::plan::{Block, Group, Span};
use super::{Failure, Reading, Response};
use crate::map::{Device, Register};
use crate::value::{self, DecodeError, Value};

/// Maximum difference between the time of a reading and the arrival of any of its values.
const MAX_SKEW: Duration = Duration::from_secs(5);

/// A finished read.
struct Read {
    block: Block,
    response: Response,
    time: Duration,
}

pub(super) struct Poll {
    pub(super) started: Duration,
    /// Whether the device has ignored a read while it responded to others.
    pub(super) has_silent_block: bool,
    /// Whether a value is missing for a reason that may pass soon.
    pub(super) is_worth_repeating: bool,
    /// The remaining reads, with the next one last.
    pending: Vec<Block>,
    done: Vec<Read>,
}

impl Poll {
    pub(super) fn new(group: &Group, started: Duration) -> Self {
        let pending = group.blocks.iter().rev().cloned().collect();
        Self { started, has_silent_block: false, is_worth_repeating: false, pending, done: Vec::new() }
    }

    pub(super) fn current(&self) -> Option<&Block> {
        self.pending.last()
    }

    /// Ends the current block with this result.
    pub(super) fn store(&mut self, response: Response, time: Duration) {
        self.done.extend(self.pending.pop().map(|block| Read { block, response, time }));
    }

    pub(super) fn fail_rest(&mut self, failure: &Failure, now: Duration) {
        while self.current().is_some() {
            self.store(Err(failure.clone()), now);
        }
    }

    pub(super) fn has_data(&self) -> bool {
        self.done.iter().any(|read| read.response.is_ok())
    }

    /// Replaces the current block with smaller ones, so that one wrong address does not hide its neighbours.
    pub(super) fn split_or_fail(&mut self, device: &Device, failure: Failure, now: Duration) {
        let parts = self.current().map(|block| block.split(device)).unwrap_or_default();
        if parts.is_empty() {
            return self.store(Err(failure), now);
        }

        self.pending.pop();
        self.pending.extend(parts.into_iter().rev());
    }

    /// Returns one reading, or several if no single time is within [`MAX_SKEW`] of all values.
    pub(super) fn readings(&self, device: &Rc<Device>, now: Duration) -> Vec<Reading> {
        let empty = || Reading { device: device.clone(), time: now, skipped_polls: 0, results: Vec::new() };
        let mut readings = Vec::new();
        let mut reading = empty();
        let mut first_arrival = None;

        for (position, read) in self.done.iter().enumerate() {
            if read.response.is_ok() && read.block.registers().next().is_some() {
                if first_arrival.take_if(|first| read.time > *first + 2 * MAX_SKEW).is_some() {
                    readings.push(std::mem::replace(&mut reading, empty()));
                }
                reading.time = read.time.min(*first_arrival.get_or_insert(read.time) + MAX_SKEW);
            }

            let result = |index| (index, self.scaled(&device.registers[index], position));
            reading.results.extend(read.block.registers().map(result));
        }

        readings.push(reading);
        readings
    }

    /// Decodes a register. Its scale factor is in the same response, or is equal in the responses before and after it.
    fn scaled(&self, register: &Register, position: usize) -> Result<Value, Failure> {
        let read = &self.done[position];
        let unscaled = decode(register, read)?;
        let Some(factor) = &register.scale_factor else { return Ok(unscaled) };

        let has_factor = |read: &&Read| read.block.span.contains(Span::from_register(factor));
        let before = decode(factor, self.done[..=position].iter().rfind(has_factor).ok_or(DecodeError::NotAvailable)?)?;
        let after = decode(factor, self.done[position..].iter().find(has_factor).ok_or(DecodeError::NotAvailable)?)?;
        if before != after {
            return Err(DecodeError::FactorChanged.into());
        }

        decode(&value::with_factor(register, &before)?, read)
    }
}

fn decode(register: &Register, Read { block, response, .. }: &Read) -> Result<Value, Failure> {
    let words = response.as_ref().map_err(Failure::clone)?;
    Ok(value::decode(register, &words[usize::from(register.address - block.span.first)..][..register.count.into()])?)
}
