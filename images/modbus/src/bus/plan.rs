//! Merges the registers of a device into read requests.

use std::fmt;
use std::time::Duration;

use crate::map::{Device, Table};

/// The registers of a device that have the same interval. Each poll of a group results in one reading.
pub(crate) struct Group {
    pub(crate) interval: Duration,
    pub(crate) blocks: Vec<Block>,
}

/// The addresses that one request reads.
pub(crate) struct Block {
    pub(crate) table: Table,
    pub(crate) first: u16,
    pub(crate) last: u16,
    /// Indices into the device's registers.
    pub(crate) registers: Vec<usize>,
}

impl Block {
    pub(super) fn from_register(device: &Device, index: usize) -> Self {
        let register = &device.registers[index];
        let last = register.address + (register.count - 1);
        Self { table: register.table, first: register.address, last, registers: vec![index] }
    }

    /// Returns whether the block may grow to include `next`, which does not start before it.
    fn can_merge(&self, next: &Self, device: &Device) -> bool {
        self.table == next.table
            && next.first.saturating_sub(self.last) <= device.max_gap + 1
            && next.last - self.first < device.max_count.min(self.table.max_count())
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}-{}", self.table.name(), self.first, self.last)
    }
}

/// Returns the groups of a device. No value spans two requests, because it could change between them.
pub(crate) fn groups(device: &Device) -> Vec<Group> {
    let mut registers: Vec<_> = device.registers.iter().enumerate().collect();
    registers.sort_by_key(|(_, register)| (register.interval, register.table, register.address));

    let mut groups = Vec::new();
    for members in registers.chunk_by(|(_, left), (_, right)| left.interval == right.interval) {
        let mut blocks: Vec<Block> = Vec::new();
        for &(index, _) in members {
            let next = Block::from_register(device, index);
            match blocks.last_mut().filter(|block| block.can_merge(&next, device)) {
                Some(block) => {
                    block.last = block.last.max(next.last);
                    block.registers.push(index);
                }
                None => blocks.push(next),
            }
        }
        groups.push(Group { interval: members[0].1.interval, blocks });
    }
    groups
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
            ("maxGap: 0", &["010", "0xffff"], "input 10-10, input 65535-65535"),
        ];
        for (limit, addresses, expected) in cases {
            let list: Vec<_> =
                addresses.iter().zip(0..).map(|(rest, n)| format!("{{name: r{n}, address: {rest}}}")).collect();
            let device = device(&format!("name: d, tcp: h, table: input, {limit}, registers: [{}]", list.join(",")));

            let blocks: Vec<_> = groups(&device).iter().flat_map(|group| &group.blocks).map(Block::to_string).collect();
            assert_eq!(blocks.join(", "), *expected);
        }
    }
}
