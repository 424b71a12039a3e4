//! Merges the registers of a device into read requests.

use std::fmt;
use std::time::Duration;

use crate::map::{Device, Register, Table};

/// The registers of a device that have the same interval. Each poll of a group results in one reading.
pub(crate) struct Group {
    pub(crate) interval: Duration,
    pub(crate) blocks: Vec<Block>,
}

/// The addresses that one request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) table: Table,
    pub(crate) first: u16,
    pub(crate) last: u16,
}

impl Span {
    pub(super) fn from_register(register: &Register) -> Self {
        Self { table: register.table, first: register.address, last: register.address + (register.count - 1) }
    }

    pub(super) fn count(self) -> u16 {
        self.last - self.first + 1
    }

    pub(super) fn contains(self, other: Self) -> bool {
        self.table == other.table && self.first <= other.first && other.last <= self.last
    }

    /// Returns the span that covers both, if one request can read it.
    fn join(self, other: Self, device: &Device) -> Option<Self> {
        let joined = Self { first: self.first.min(other.first), last: self.last.max(other.last), ..self };
        let fits = joined.last - joined.first < device.max_count.min(self.table.max_count());
        (self.table == other.table && fits).then_some(joined)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}-{}", self.table.name(), self.first, self.last)
    }
}

/// A read, which consists of parts that are split only as a last resort. The read of a scale factor alone has none.
#[derive(Clone)]
pub(crate) struct Block {
    pub(crate) span: Span,
    parts: Vec<Part>,
}

/// A register, together with its scale factor if one request can read both.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Part {
    span: Span,
    /// Index into the device's registers.
    register: usize,
}

impl Block {
    /// Returns the indices of the registers whose values this block provides.
    pub(crate) fn registers(&self) -> impl Iterator<Item = usize> {
        self.parts.iter().map(|part| part.register)
    }

    /// Returns whether the block can be split without separating a value from its scale factor.
    pub(super) fn has_smaller_parts(&self) -> bool {
        self.parts.iter().any(|part| part.span != self.span)
    }

    /// Returns smaller reads for the same registers, or none if all of them need the whole span.
    pub(super) fn split(&self, device: &Device) -> Vec<Self> {
        if self.has_smaller_parts() {
            let (left, right) = self.parts.split_at(self.parts.len() / 2);
            return [merge(left, device), merge(right, device)].concat();
        }

        // Only the addresses between a value and its factor can be left out.
        let parts: Vec<_> = self.registers().map(|index| Part::without_factor(device, index)).collect();
        if parts.iter().any(|part| part.span.count() + 1 >= self.span.count()) {
            return Vec::new();
        }

        let blocks = parts.chunk_by(|left, right| left.span == right.span).flat_map(|same| merge(same, device));
        with_factors(blocks.collect(), device)
    }
}

/// Returns the groups of a device. No value spans two requests, because it could change between them.
pub(crate) fn groups(device: &Device) -> Vec<Group> {
    let mut registers: Vec<_> =
        device.registers.iter().enumerate().filter(|(_, register)| register.is_readable).collect();
    registers.sort_by_key(|(_, register)| register.interval);

    let mut groups = Vec::new();
    for members in registers.chunk_by(|(_, left), (_, right)| left.interval == right.interval) {
        let mut parts: Vec<_> = members.iter().map(|&(index, _)| Part::new(device, index)).collect();
        parts.sort();
        groups.push(Group { interval: members[0].1.interval, blocks: with_factors(merge(&parts, device), device) });
    }
    groups
}

impl Part {
    fn new(device: &Device, register: usize) -> Self {
        let part = Self::without_factor(device, register);
        let joined = factor_span(device, register).and_then(|factor| part.span.join(factor, device));
        Self { span: joined.unwrap_or(part.span), register }
    }

    fn without_factor(device: &Device, register: usize) -> Self {
        Self { span: Span::from_register(&device.registers[register]), register }
    }
}

fn factor_span(device: &Device, register: usize) -> Option<Span> {
    device.registers[register].scale_factor.as_deref().map(Span::from_register)
}

/// Adds reads of the scale factors that a block lacks, both before and after it, so that a change is detected.
fn with_factors(blocks: Vec<Block>, device: &Device) -> Vec<Block> {
    let mut reads = Vec::new();
    for block in blocks {
        let mut factors: Vec<Block> = Vec::new();
        for span in block.registers().filter_map(|index| factor_span(device, index)) {
            if !block.span.contains(span) && factors.iter().all(|other| other.span != span) {
                factors.push(Block { span, parts: Vec::new() });
            }
        }

        reads.extend_from_slice(&factors);
        reads.push(block);
        reads.extend_from_slice(&factors);
    }
    reads
}

/// Merges sorted parts within the device's limits.
fn merge(parts: &[Part], device: &Device) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for &part in parts {
        if let Some(block) = blocks.last_mut()
            && part.span.first.saturating_sub(block.span.last) <= device.max_gap + 1
            && let Some(span) = block.span.join(part.span, device)
        {
            block.span = span;
            block.parts.push(part);
        } else {
            blocks.push(Block { span: part.span, parts: vec![part] });
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::tests::device;

    #[test]
    fn reads_merge_within_the_limits() {
        let cases: &[(&str, &[&str], &str)] = &[
            ("maxGap: 0", &["2", "0, type: int32", "0", "4"], "input 0-2, input 4-4"),
            ("maxGap: 1", &["0", "2", "5"], "input 0-2, input 5-5"),
            ("maxGap: 200", &["0", "124", "124, type: int32"], "input 0-124, input 124-125"),
            ("maxCount: 3", &["0, type: int32", "2, type: int32"], "input 0-1, input 2-3"),
            ("maxGap: 9", &["0", "1, table: coil", "2, interval: 1h"], "coil 1-1, input 0-0, input 2-2"),
            ("maxGap: 0", &["0, scaleFactor: r1", "4", "6"], "input 0-4, input 6-6"),
            (
                "maxGap: 0",
                &["0, scaleFactor: r1", "400, interval: 1h"],
                "input 400-400, input 0-0, input 400-400, input 400-400",
            ),
            ("maxGap: 0", &["0", "1, table: coil, writable: true, readable: false"], "input 0-0"),
            ("maxGap: 0", &["010", "0xffff"], "input 10-10, input 65535-65535"),
        ];
        for (limit, addresses, expected) in cases {
            let list: Vec<_> =
                addresses.iter().zip(0..).map(|(rest, n)| format!("{{name: r{n}, address: {rest}}}")).collect();
            let device = device(&format!("name: d, tcp: h, table: input, {limit}, registers: [{}]", list.join(",")));

            let blocks: Vec<_> =
                groups(&device).iter().flat_map(|group| &group.blocks).map(|block| block.span.to_string()).collect();
            assert_eq!(blocks.join(", "), *expected);
        }
    }
}
