//! Sorting with little code. The standard library compiles several kilobytes for each sorted type and key.

use std::cmp::Ordering;

/// Sorts items by a key, which is computed once for each. Items with equal keys keep their order.
pub(crate) fn sort_by_key<T, K: Ord>(items: &mut [T], key: impl FnMut(&T) -> K) {
    let keys: Vec<K> = items.iter().map(key).collect();
    sort_indexes(keys.len(), &|a, b| keys[a].cmp(&keys[b]), &mut |a, b| items.swap(a, b));
}

fn sort_indexes(len: usize, compare: &dyn Fn(usize, usize) -> Ordering, swap: &mut dyn FnMut(usize, usize)) {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_unstable_by(|a, b| compare(*a, *b).then(a.cmp(b)));

    // Each cycle of the permutation is rotated once. A position that has its item becomes its own source.
    for start in 0..len {
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

/// Builds a B-tree by insertion. [`Iterator::collect`] would compile a sort for its entries.
pub(crate) fn tree<T, C: Default + Extend<T>>(items: impl Iterator<Item = T>) -> C {
    let mut tree = C::default();
    tree.extend(items);
    tree
}

#[cfg(test)]
mod tests {
    #[test]
    fn order_equals_that_of_a_stable_sort() {
        for digits in 0..5_u32.pow(5) {
            let mut items = [0, 1, 2, 3, 4].map(|place| (digits / 5_u32.pow(place) % 5, place));
            let mut expected = items;
            expected.sort_by_key(|(key, _)| *key);
            super::sort_by_key(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
