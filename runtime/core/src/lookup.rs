//! Lookups by container name.
//!
//! A sync looks up every container several times, so it uses binary searches. The public functions also accept lists
//! in any other order, which they scan.

use core::cmp::Ordering;

#[cfg(test)]
std::thread_local! {
    /// Number of comparisons of names on this thread.
    pub(crate) static COMPARISONS: core::cell::Cell<u64> = const { core::cell::Cell::new(0) };
}

/// Compares two container names. Tests count the calls.
pub(crate) fn compare(a: &str, b: &str) -> Ordering {
    #[cfg(test)]
    COMPARISONS.set(COMPARISONS.get() + 1);
    a.cmp(b)
}

/// Returns true if two container names are equal. Tests count the calls.
pub(crate) fn is_same(a: &str, b: &str) -> bool {
    #[cfg(test)]
    COMPARISONS.set(COMPARISONS.get() + 1);
    a == b
}

/// An item that belongs to one container.
pub(crate) trait Named {
    /// Returns the name of the container.
    fn name(&self) -> &str;
}

/// A list that is searched by container name.
pub(crate) struct ByName<'a, T> {
    items: &'a [T],
    is_sorted: bool,
}

impl<'a, T: Named> ByName<'a, T> {
    /// Wraps a list in any order. This takes one pass, so call it outside a loop.
    pub(crate) fn new(items: &'a [T]) -> Self {
        Self { items, is_sorted: items.is_sorted_by(|a, b| compare(a.name(), b.name()).is_le()) }
    }

    /// Wraps a list that is sorted by name.
    pub(crate) const fn sorted(items: &'a [T]) -> Self {
        Self { items, is_sorted: true }
    }

    /// Returns the first item of a container.
    pub(crate) fn first(&self, name: &str) -> Option<&'a T> {
        self.items.get(self.position(name)?)
    }

    /// Returns the second item of a container.
    pub(crate) fn second(&self, name: &str) -> Option<&'a T> {
        let rest = self.items.get(self.position(name)? + 1..)?;
        Self { items: rest, ..*self }.first(name)
    }

    /// Returns the index of the first item of a container.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        if !self.is_sorted {
            return self.items.iter().position(|item| is_same(item.name(), name));
        }

        let index = insertion_point(self.items, name);
        is_same(self.items.get(index)?.name(), name).then_some(index)
    }
}

/// Returns the number of items that precede a container's items in a sorted list.
pub(crate) fn insertion_point<T: Named>(items: &[T], name: &str) -> usize {
    items.partition_point(|item| compare(item.name(), name).is_lt())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests_fleet::large_pod::{Delivery, live, spec};

    #[test]
    fn input_searches_no_list_for_each_container() {
        for shape in [[0, 0, 10], [10, 0, 1], [0, 10, 1], [5, 5, 5]] {
            let [few, many] = [1, 10].map(|factor| {
                COMPARISONS.set(0);
                let life = live(spec(shape.map(|count| count * factor)), Delivery::Single);
                COMPARISONS.get() / life.inputs
            });

            // Ten times as many binary searches, each twice as deep. Scans would take a hundred times as many comparisons.
            assert!(many <= 25 * few, "{shape:?}: {few} and {many} comparisons per input");
        }
    }
}
