//! Checksums and compression.

use std::hint::black_box;

use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec;
use sha2::{Digest as _, Sha256};

use crate::data::{Rng, mix};

/// Computes a CRC-32 with a table, one byte at a time.
pub(crate) fn crc() -> u64 {
    let shift = |crc: u32, _| (crc >> 1) ^ if crc & 1 == 1 { 0xedb8_8320 } else { 0 };
    let table: [u32; 256] = std::array::from_fn(|byte| (0..8).fold(byte as u32, shift));
    let (input, mut crc) = (Rng::new().bytes(16 << 10), u32::MAX);
    for _ in 0..64 {
        for byte in black_box(&input) {
            crc = table[usize::from(crc as u8 ^ byte)] ^ (crc >> 8);
        }
    }
    crc.into()
}

/// Hashes a megabyte.
pub(crate) fn sha256() -> u64 {
    let (input, mut hasher) = (Rng::new().bytes(16 << 10), Sha256::new());
    for _ in 0..64 {
        hasher.update(&input);
    }
    hasher.finalize().into_iter().map(u64::from).fold(0, mix)
}

/// Compresses and decompresses a log.
pub(crate) fn deflate() -> u64 {
    let log = Rng::new().log(2000);
    let compressed = compress_to_vec(log.as_bytes(), 6);
    assert_eq!(decompress_to_vec(&compressed).ok(), Some(log.into_bytes()));
    compressed.len() as u64
}
