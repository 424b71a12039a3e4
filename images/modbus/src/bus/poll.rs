//! One poll of a group: its remaining reads, and the decoding of its responses.

use std::time::Duration;

use super::plan::{Block, Group, Span};
use super::{Failure, Response};
use crate::map::{Device, Register};
use crate::value::{self, DecodeError, Value};

pub(super) struct Poll {
    pub(super) started: Duration,
    /// Whether the device has ignored a read while it responded to others.
    pub(super) has_silent_block: bool,
    /// Whether a value is missing for a reason that may pass soon.
    pub(super) is_worth_repeating: bool,
    /// The remaining reads, with the next one last.
    pending: Vec<Block>,
    done: Vec<(Block, Response)>,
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
    pub(super) fn store(&mut self, response: Response) {
        self.done.extend(self.pending.pop().map(|block| (block, response)));
    }

    /// Replaces the current block with smaller ones, so that one wrong address does not hide its neighbours.
    pub(super) fn split_or_fail(&mut self, device: &Device, failure: Failure) {
        let parts = self.current().map(|block| block.split(device)).unwrap_or_default();
        if parts.is_empty() {
            return self.store(Err(failure));
        }

        self.pending.pop();
        self.pending.extend(parts.into_iter().rev());
    }

    /// Returns the results with their indices into the device's registers.
    pub(super) fn results(&self, device: &Device) -> Vec<(usize, Result<Value, Failure>)> {
        let mut results = Vec::new();
        for read in &self.done {
            results.extend(read.0.registers().map(|index| (index, self.scaled(&device.registers[index], read))));
        }
        results
    }

    /// Decodes a register. Its scale factor comes from the same response if possible, and never from another poll.
    fn scaled(&self, register: &Register, read: &(Block, Response)) -> Result<Value, Failure> {
        let unscaled = decode(register, read)?;
        let Some(factor) = &register.scale_factor else { return Ok(unscaled) };

        let mut reads = std::iter::once(read).chain(&self.done);
        let source = reads.find(|(block, _)| block.span.contains(Span::from_register(factor)));
        let factor = decode(factor, source.ok_or(DecodeError::NotAvailable)?)?;
        decode(&value::with_factor(register, &factor)?, read)
    }
}

fn decode(register: &Register, (block, response): &(Block, Response)) -> Result<Value, Failure> {
    let words = response.as_ref().map_err(Failure::clone)?;
    Ok(value::decode(register, &words[usize::from(register.address - block.span.first)..][..register.count.into()])?)
}
