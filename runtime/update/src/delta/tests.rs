//! Tests of computing and applying deltas.

use std::io::{self, Read as _};

use super::{ADD, COPY, INSERT, Patched, encode};
use crate::tests::Rng;

fn apply(instructions: &[u8], base: &[u8], size: usize) -> io::Result<Vec<u8>> {
    let read_base = |offset: u64, buffer: &mut [u8]| (&base[offset as usize..]).read_exact(buffer);
    let mut image = Vec::new();
    Patched::new(instructions, size as u64, &read_base, base.len() as u64).read_to_end(&mut image)?;
    Ok(image)
}

/// Returns the number of bytes in the delta that are not zero, which approximates its compressed size.
fn round_trip(base: &[u8], image: &[u8]) -> usize {
    let instructions = encode(base, image);
    assert!(apply(&instructions, base, image.len()).expect("a valid delta") == image);
    instructions.iter().filter(|byte| **byte != 0).count()
}

#[test]
fn random_edits_round_trip() {
    let mut rng = Rng(1);
    for _ in 0..300 {
        let size = rng.below(6000);
        let base = rng.bytes(size);
        let mut image = base.clone();
        for _ in 0..rng.below(8) {
            let (at, length) = (rng.below(image.len() + 1), rng.below(200));
            let end = (at + length).min(image.len());
            match rng.below(5) {
                0 => drop(image.drain(at..end)),
                1 => drop(image.splice(at..at, rng.bytes(length))),
                2 => image[at..end].fill(0),
                3 => image.extend_from_within(at..end),
                _ => image.rotate_left(at),
            }
        }
        round_trip(&base, &image);
        round_trip(&image, &base);
        round_trip(&[], &image);
        round_trip(&base, &[]);
    }
}

#[test]
fn shifted_content_is_not_resent() {
    let base = Rng(2).bytes(300_000);
    let image = [&base[..1001], &b"three"[..], &base[200_003..], &base[1001..200_003]].concat();
    assert!(round_trip(&base, &base) < 10);
    assert!(round_trip(&base, &image) < 50);
}

#[test]
fn relocations_cost_one_byte_each() {
    let base = Rng(3).bytes(100_000);
    let mut image = [&b"new code"[..], &base[..]].concat();
    for byte in image.iter_mut().step_by(50) {
        *byte = byte.wrapping_add(8);
    }
    assert!(round_trip(&base, &image) < 100_000 / 50 + 100);
}

#[test]
fn invalid_instructions_are_rejected() {
    let cases: [&[u8]; 8] = [
        &[],
        &[3, 4],
        &[INSERT, 0],
        &[INSERT, 5, 1, 2, 3, 4, 5],
        &[INSERT, 4, 1],
        &[COPY, 4, 1],
        &[ADD, 4, 2, 0, 0, 0, 0],
        &[0x80; 12],
    ];
    for instructions in cases {
        assert!(apply(instructions, b"base", 4).is_err(), "{instructions:?}");
    }
    assert_eq!(apply(&[COPY, 2, 4, ADD, 1, 7, 1, INSERT, 1, b'!'], b"base", 4).expect("valid"), b"sec!");
}
