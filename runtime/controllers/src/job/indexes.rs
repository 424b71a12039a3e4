//! Sets of completion indexes in the API's notation, such as `1,3-5`.

use std::fmt;
use std::ops::Range;

/// Ascending ranges that neither overlap nor touch.
#[derive(Default)]
pub(super) struct Indexes(Vec<Range<usize>>);

impl Indexes {
    /// Parses a list, and ignores malformed items and indexes from `completions` on.
    pub(super) fn parse(text: Option<&str>, completions: usize) -> Self {
        let mut indexes = Self::default();
        for item in text.unwrap_or_default().split(',') {
            let (first, last) = item.split_once('-').unwrap_or((item, item));
            if let (Ok(first), Ok(last)) = (first.parse(), last.parse::<usize>()) {
                indexes.add(first..last.saturating_add(1).min(completions));
            }
        }
        indexes
    }

    pub(super) fn insert(&mut self, index: usize) {
        self.add(index..index + 1);
    }

    pub(super) fn extend(&mut self, other: &Self) {
        other.0.iter().for_each(|range| self.add(range.clone()));
    }

    pub(super) fn contains(&self, index: usize) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= index)).is_some_and(|range| range.contains(&index))
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(Range::len).sum()
    }

    /// Returns the number of indexes that are in both sets.
    pub(super) fn overlap(&self, other: &Self) -> usize {
        let mut union = Self(self.0.clone());
        union.extend(other);
        self.len() + other.len() - union.len()
    }

    /// Returns the indexes below `completions` that are not in the set, in ascending order.
    pub(super) fn missing(&self, completions: usize) -> impl Iterator<Item = usize> {
        let starts = [0].into_iter().chain(self.0.iter().map(|range| range.end));
        let ends = self.0.iter().map(|range| range.start).chain([completions]);
        starts.zip(ends).flat_map(|(start, end)| start..end)
    }

    fn add(&mut self, new: Range<usize>) {
        if new.is_empty() {
            return;
        }
        let first = self.0.partition_point(|range| range.end < new.start);
        let end = self.0.partition_point(|range| range.start <= new.end);
        let merged = self.0.drain(first..end).fold(new, |all, old| all.start.min(old.start)..all.end.max(old.end));
        self.0.insert(first, merged);
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, range) in self.0.iter().enumerate() {
            write!(out, "{}{}", if position == 0 { "" } else { "," }, range.start)?;
            match range.len() {
                1 => {}
                2 => write!(out, ",{}", range.end - 1)?,
                _ => write!(out, "-{}", range.end - 1)?,
            }
        }
        Ok(())
    }
}
