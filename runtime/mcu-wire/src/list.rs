//! Lists that are decoded in place, so that data in flash takes no RAM.

use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

/// A sequence of length-prefixed items in postcard format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct List<'a, T>(#[serde(borrow)] &'a [u8], PhantomData<T>);

impl<'a, T: Serialize + Deserialize<'a>> List<'a, T> {
    /// Wraps the encoded bytes of a list.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes, PhantomData)
    }

    /// Encodes an item. A list is the concatenation of its encoded items.
    pub fn bytes_of(item: &T) -> Vec<u8> {
        // Encoding fails only for sequences of unknown length, which do not occur.
        postcard::to_allocvec(item).and_then(|bytes| postcard::to_allocvec(&bytes)).unwrap_or_default()
    }

    /// Returns an iterator over the items. It stops at the first invalid one.
    pub fn iter(&self) -> impl Iterator<Item = T> + Clone + use<'a, T> {
        let mut rest = self.0;
        core::iter::from_fn(move || postcard::from_bytes(next_item(&mut rest)?).ok())
    }

    /// Returns an iterator over the bytes of the items.
    pub(crate) fn encoded(&self) -> impl Iterator<Item = &'a [u8]> + use<'a, T> {
        let mut rest = self.0;
        core::iter::from_fn(move || next_item(&mut rest))
    }
}

fn next_item<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let first;
    (first, *bytes) = postcard::take_from_bytes(bytes).ok()?;
    Some(first)
}

/// A writable [`List`] in a fixed-size buffer.
#[derive(Debug)]
pub struct Ring<'a> {
    buffer: &'a mut [u8],
    /// Number of bytes of `buffer` in use.
    length: usize,
    removed_count: u64,
}

impl<'a> Ring<'a> {
    /// Creates an empty ring in the given buffer.
    pub const fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, length: 0, removed_count: 0 }
    }

    /// Appends an item. Returns `false` if it does not fit.
    pub fn offer(&mut self, item: &[u8]) -> bool {
        postcard::to_slice(item, &mut self.buffer[self.length..]).map(|used| self.length += used.len()).is_ok()
    }

    /// Appends an item, evicting the oldest items to make space.
    pub fn push(&mut self, item: &[u8]) {
        while !self.offer(item) && self.length > 0 {
            self.pop();
        }
    }

    /// Returns the oldest item.
    pub fn first(&self) -> Option<&[u8]> {
        next_item(&mut self.bytes())
    }

    /// Removes the oldest item.
    pub fn pop(&mut self) {
        let mut rest = self.bytes();
        if next_item(&mut rest).is_some() {
            let left = rest.len();
            self.buffer.copy_within(self.length - left..self.length, 0);
            (self.length, self.removed_count) = (left, self.removed_count + 1);
        }
    }

    /// Returns the number of items removed so far, which is the sequence number of the oldest remaining one.
    pub const fn gone(&self) -> u64 {
        self.removed_count
    }

    /// Returns the contents, encoded as a [`List`].
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
}
