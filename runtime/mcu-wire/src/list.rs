//! Lists that are read where they are, so that what is in flash takes no memory.

use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

/// Items in the postcard format, each behind its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct List<'a, T>(#[serde(borrow)] &'a [u8], PhantomData<T>);

impl<'a, T: Serialize + Deserialize<'a>> List<'a, T> {
    /// The list that these bytes are.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes, PhantomData)
    }

    /// The bytes that an item adds to a list.
    pub fn bytes_of(item: &T) -> Vec<u8> {
        // It fails for sequences of unknown length, and there are none.
        postcard::to_allocvec(item).and_then(|bytes| postcard::to_allocvec(&bytes)).unwrap_or_default()
    }

    /// The items, up to the first that is none.
    pub fn iter(&self) -> impl Iterator<Item = T> + Clone + use<'a, T> {
        let mut rest = self.0;
        core::iter::from_fn(move || postcard::from_bytes(take(&mut rest)?).ok())
    }
}

fn take<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let first;
    (first, *bytes) = postcard::take_from_bytes(bytes).ok()?;
    Some(first)
}

/// A [`List`] that is written, in a room of a fixed size.
#[derive(Debug)]
pub struct Ring<'a> {
    room: &'a mut [u8],
    length: usize,
    gone: u64,
}

impl<'a> Ring<'a> {
    /// An empty one.
    pub const fn new(room: &'a mut [u8]) -> Self {
        Self { room, length: 0, gone: 0 }
    }

    /// Adds an item; false if there is no room for it.
    pub fn offer(&mut self, item: &[u8]) -> bool {
        postcard::to_slice(item, &mut self.room[self.length..]).map(|used| self.length += used.len()).is_ok()
    }

    /// Adds an item, for which the oldest ones make room.
    pub fn push(&mut self, item: &[u8]) {
        while !self.offer(item) && self.length > 0 {
            self.pop();
        }
    }

    /// The oldest item.
    pub fn first(&self) -> Option<&[u8]> {
        take(&mut self.bytes())
    }

    /// Removes that.
    pub fn pop(&mut self) {
        let mut rest = self.bytes();
        if take(&mut rest).is_some() {
            let left = rest.len();
            self.room.copy_within(self.length - left..self.length, 0);
            (self.length, self.gone) = (left, self.gone + 1);
        }
    }

    /// How many items were removed: the number of the first.
    pub const fn gone(&self) -> u64 {
        self.gone
    }

    /// Those of a [`List`].
    pub fn bytes(&self) -> &[u8] {
        &self.room[..self.length]
    }
}
