//! Binary deltas: instructions that build an image from parts of a base image and from new bytes.
//!
//! Each instruction is a tag and a length. Numbers are LEB128, and a `seek` is zigzag-encoded and relative to the end
//! of the last part that was read from the base.
//!
//! ```text
//! INSERT length bytes         appends new bytes
//! COPY   length seek          appends bytes of the base
//! ADD    length seek bytes    appends the bytewise sums of bytes of the base and of the given ones
//! ```
//!
//! `ADD` is the idea of bsdiff: when code moves, only the addresses in it change, and the differences compress well. A
//! full update is a delta against an empty base. Applying a delta needs constant memory.

mod encode;
pub(crate) mod packing;
#[cfg(test)]
mod tests;

use std::io::{self, Read};

pub(crate) use self::encode::encode;
use crate::range::{BUFFER_SIZE, at_most};

const INSERT: u8 = 0;
const COPY: u8 = 1;
const ADD: u8 = 2;

/// A function that fills a buffer with the bytes of the base at an offset.
pub(crate) type ReadBase<'a> = &'a dyn Fn(u64, &mut [u8]) -> io::Result<()>;

/// A reader of the image that a delta produces.
pub(crate) struct Patched<'a, R> {
    instructions: R,
    read_base: ReadBase<'a>,
    base_size: u64,
    base_offset: u64,
    /// Number of bytes of the image that no instruction has covered yet.
    uncovered: u64,
    /// The tag of the current instruction, and the number of bytes that it has yet to produce.
    current: (u8, u64),
    differences: Vec<u8>,
}

impl<'a, R: Read> Patched<'a, R> {
    /// Creates a reader of exactly `size` bytes.
    pub(crate) fn new(instructions: R, size: u64, read_base: ReadBase<'a>, base_size: u64) -> Self {
        let differences = vec![0; BUFFER_SIZE];
        Self { instructions, read_base, base_size, base_offset: 0, uncovered: size, current: (INSERT, 0), differences }
    }

    fn byte(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        self.instructions.read_exact(&mut byte)?;
        Ok(byte[0])
    }

    fn number(&mut self) -> io::Result<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(invalid())
    }

    fn next_instruction(&mut self) -> io::Result<()> {
        let (tag, length) = (self.byte()?, self.number()?);
        if tag > ADD || length == 0 || length > self.uncovered {
            return Err(invalid());
        }
        if tag != INSERT {
            let zigzag = self.number()?;
            let seek = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
            let offset = self.base_offset.checked_add_signed(seek);
            let fits = |offset: &u64| offset.checked_add(length).is_some_and(|end| end <= self.base_size);
            self.base_offset = offset.filter(fits).ok_or_else(invalid)?;
        }
        self.uncovered -= length;
        self.current = (tag, length);
        Ok(())
    }
}

impl<R: Read> Read for Patched<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.1 == 0 {
            if self.uncovered == 0 {
                return Ok(0);
            }
            self.next_instruction()?;
        }
        let (tag, rest) = self.current;
        let length = at_most(rest, buffer.len().min(BUFFER_SIZE));
        let buffer = &mut buffer[..length];
        if tag == INSERT {
            self.instructions.read_exact(buffer)?;
        } else {
            (self.read_base)(self.base_offset, buffer)?;
            self.base_offset += length as u64;
        }
        if tag == ADD {
            self.instructions.read_exact(&mut self.differences[..length])?;
            for (byte, difference) in buffer.iter_mut().zip(&self.differences) {
                *byte = byte.wrapping_add(*difference);
            }
        }
        self.current.1 -= length as u64;
        Ok(length)
    }
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the update has an invalid instruction")
}
