//! Reproducible input, and checksums of output.

use std::hint::black_box;

/// A xorshift generator with a fixed seed that the optimiser cannot see.
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new() -> Self {
        Self(black_box(0x9e37_79b9_7f4a_7c15))
    }

    pub(crate) fn next(&mut self) -> u32 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as u32
    }

    /// Returns `count` numbers between -1 and 1.
    pub(crate) fn floats(&mut self, count: usize) -> Vec<f64> {
        (0..black_box(count)).map(|_| f64::from(self.next()) / f64::from(1u32 << 31) - 1.0).collect()
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..black_box(count)).map(|_| self.next() as u8).collect()
    }

    pub(crate) fn word(&mut self) -> &'static str {
        const WORDS: [&str; 8] = ["pod", "node", "started", "volume", "probe", "failed", "container", "image"];
        WORDS[self.next() as usize % WORDS.len()]
    }

    /// Returns text that resembles a log.
    pub(crate) fn log(&mut self, lines: usize) -> String {
        let line = |_| {
            let (host, port) = (self.next() % 256, self.next() % 9000);
            format!("{} {} from 10.0.0.{host}:{port} {}\n", self.word(), self.word(), self.word())
        };
        (0..lines).map(line).collect()
    }
}

/// Adds a value to a checksum.
pub(crate) fn mix(checksum: u64, value: u64) -> u64 {
    (checksum ^ value).wrapping_mul(0x100_0000_01b3).rotate_left(5)
}
