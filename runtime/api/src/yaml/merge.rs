//! The merge key: `<<: {…}` and `<<: [{…}, …]`.

use std::collections::{HashMap, HashSet};

use crate::tree::{Entry, Node, Value};

/// The value of one merge key.
pub(super) struct Merge {
    /// Line of the key.
    line: usize,
    /// Number of explicit entries that precede the key.
    position: usize,
    /// Entries of all maps of the value, in order.
    entries: Vec<Entry>,
}

impl Merge {
    pub(super) fn new(line: usize, position: usize, value: Node) -> Result<Self, String> {
        let sources = match value.value {
            Value::List(items) => items,
            _ => vec![value],
        };
        let mut entries = Vec::new();
        for source in sources {
            let Value::Map(source) = source.value else {
                return Err("the merge key << takes a map or a list of maps".into());
            };
            entries.extend(source);
        }
        Ok(Self { line, position, entries })
    }
}

/// Adds merged entries to the explicit ones. As YAML specifies, explicit entries take precedence, then earlier maps.
///
/// In kubectl, a merge key instead overrides everything that precedes it. Returns the keys for which that gives another
/// value, each with the line of the merge key.
pub(super) fn apply(entries: &mut Vec<Entry>, merges: Vec<Merge>) -> Vec<(String, usize)> {
    let mut conflicts = Vec::new();
    if merges.is_empty() {
        return conflicts;
    }
    let explicit = entries.len();
    let mut indices: HashMap<String, usize> = entries.iter().map(|entry| entry.key.clone()).zip(0..).collect();
    // Many merge keys can repeat one key, so its value is converted only once.
    let mut converted = HashMap::new();
    for merge in merges {
        let earlier_merges = explicit..entries.len();
        let mut seen = HashSet::new();
        for entry in merge.entries {
            if !seen.insert(entry.key.clone()) {
                continue;
            }
            let index = *indices.entry(entry.key.clone()).or_insert(entries.len());
            let precedes = index < merge.position || earlier_merges.contains(&index);
            match entries.get(index) {
                None => entries.push(entry),
                Some(kept)
                    if precedes
                        && *converted.entry(index).or_insert_with(|| kept.value.to_json()) != entry.value.to_json() =>
                {
                    conflicts.push((entry.key, merge.line));
                }
                Some(_) => {}
            }
        }
    }
    conflicts
}
