//! The values and arrays of awk.

use std::rc::Rc;

use crate::applets::format::leading_number;

/// A string of bytes.
pub(super) type Text = Rc<[u8]>;

#[derive(Clone, Default)]
pub(super) enum Value {
    #[default]
    Unset,
    Number(f64),
    Text(Text),
    /// Text from the input, which compares as a number if it is one.
    Input(Text),
}

impl Value {
    pub(super) fn text(bytes: &[u8]) -> Value {
        Value::Text(bytes.into())
    }

    pub(super) fn input(bytes: &[u8]) -> Value {
        Value::Input(bytes.into())
    }

    pub(super) fn count(count: usize) -> Value {
        Value::Number(count as f64)
    }

    pub(super) fn truth(holds: bool) -> Value {
        Value::count(usize::from(holds))
    }

    pub(super) fn number(&self) -> f64 {
        match self {
            Value::Unset => 0.0,
            Value::Number(number) => *number,
            Value::Text(text) | Value::Input(text) => parse(text).map_or(0.0, |(number, _)| number),
        }
    }

    /// Returns the number if the value compares as one.
    pub(super) fn numeric(&self) -> Option<f64> {
        match self {
            Value::Text(_) => None,
            Value::Input(text) => {
                parse(text).filter(|(_, rest)| rest.trim_ascii().is_empty()).map(|(number, _)| number)
            }
            _ => Some(self.number()),
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match (self.numeric(), self) {
            (None, Value::Text(text) | Value::Input(text)) => !text.is_empty(),
            (number, _) => number != Some(0.0),
        }
    }
}

/// Returns the decimal or hexadecimal number at the start of a text, and the rest of the text.
pub(super) fn parse(text: &[u8]) -> Option<(f64, &[u8])> {
    let [b'0', b'x' | b'X', rest @ ..] = text.trim_ascii_start() else { return leading_number(text) };
    let digits = rest.iter().map_while(|byte| char::from(*byte).to_digit(16));
    let (number, length) =
        digits.fold((0.0, 0), |(number, length), digit| (number * 16.0 + f64::from(digit), length + 1));
    if length == 0 { leading_number(text) } else { Some((number, &rest[length..])) }
}

/// An associative array.
///
/// POSIX leaves the order of `for (key in array)` open, but scripts print in that order. This hash table has the same
/// hash function and sizes as the one in busybox, so that their output is the same.
#[derive(Default)]
pub(super) struct Array {
    /// The entries of each bucket, from the oldest to the newest.
    buckets: Vec<Vec<(Text, Value)>>,
    length: usize,
}

impl Array {
    const SIZES: [usize; 6] = [61, 251, 1021, 4093, 16381, 65521];
    /// Average number of entries in a bucket above which the table grows.
    const MAX_LOAD: usize = 8;

    pub(super) fn len(&self) -> usize {
        self.length
    }

    fn bucket(&self, key: &[u8]) -> usize {
        let hash =
            key.iter().fold(0_u32, |hash, byte| hash.wrapping_mul(63).wrapping_add_signed(i32::from(*byte as i8)));
        hash as usize % self.buckets.len().max(1)
    }

    fn find(&self, key: &[u8]) -> Option<(usize, usize)> {
        let bucket = self.bucket(key);
        Some((bucket, self.buckets.get(bucket)?.iter().position(|(known, _)| **known == *key)?))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Value> {
        self.find(key).map(|(bucket, index)| &self.buckets[bucket][index].1)
    }

    /// Returns an element, which is created if it is missing.
    pub(super) fn entry(&mut self, key: &[u8]) -> &mut Value {
        let (bucket, index) = self.find(key).unwrap_or_else(|| {
            self.length += 1;
            if self.length > self.buckets.len() * Array::MAX_LOAD {
                self.grow();
            }
            let bucket = self.bucket(key);
            self.buckets[bucket].push((key.into(), Value::Unset));
            (bucket, self.buckets[bucket].len() - 1)
        });
        &mut self.buckets[bucket][index].1
    }

    fn grow(&mut self) {
        let Some(size) = Array::SIZES.into_iter().find(|size| *size > self.buckets.len()) else { return };
        for entries in std::mem::replace(&mut self.buckets, vec![Vec::new(); size]) {
            for entry in entries.into_iter().rev() {
                let bucket = self.bucket(&entry.0);
                self.buckets[bucket].push(entry);
            }
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some((bucket, index)) = self.find(key) {
            self.buckets[bucket].remove(index);
            self.length -= 1;
        }
    }

    pub(super) fn keys(&self) -> Vec<Text> {
        self.buckets.iter().flat_map(|entries| entries.iter().rev()).map(|(key, _)| Rc::clone(key)).collect()
    }
}
