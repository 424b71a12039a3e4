//! Removal of duplicate keys from manifests. As in kubectl, the last value is kept.

use std::collections::HashMap;
use std::fmt::Write as _;

use super::{Parsed, WarningKind};
use crate::problem::Problem;
use crate::tree::{Node, Value};

/// Removes all but the last entry of each key, and adds a warning for each removed entry.
pub(super) fn remove(parsed: &mut Parsed) {
    let mut documents = std::mem::take(&mut parsed.documents);
    for (document, node) in &mut documents {
        Walk { parsed, document: *document, path: String::new() }.node(node);
    }
    parsed.documents = documents;
}

struct Walk<'a> {
    parsed: &'a mut Parsed,
    document: usize,
    /// Path of the current value. Long keys are truncated.
    path: String,
}

impl Walk<'_> {
    fn node(&mut self, node: &mut Node) {
        let length = self.path.len();
        match &mut node.value {
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    let _ = write!(self.path, "[{index}]");
                    self.node(item);
                    self.path.truncate(length);
                }
            }
            Value::Map(entries) => {
                let last: HashMap<&str, usize> = entries.iter().map(|entry| entry.key.as_str()).zip(0..).collect();
                let kept: Vec<usize> = entries.iter().map(|entry| last[entry.key.as_str()]).collect();
                for (index, &kept) in kept.iter().enumerate() {
                    let _ = write!(self.path, ".{:.64}", entries[index].key);
                    if index == kept {
                        self.node(&mut entries[index].value);
                    } else {
                        self.warn(entries[kept].line, entries[index].line);
                    }
                    self.path.truncate(length);
                }
                let mut is_kept = kept.into_iter().enumerate().map(|(index, kept)| index == kept);
                entries.retain(|_| is_kept.next() == Some(true));
            }
            _ => {}
        }
    }

    fn warn(&mut self, line: usize, ignored_line: usize) {
        let message = format!(
            "the key is repeated, so kubectl and Husk ignore its value on line {ignored_line}; remove one of them"
        );
        let path = self.path.strip_prefix('.').unwrap_or(&self.path).into();
        let problem = Problem { file: String::new(), document: self.document, line: Some(line), path, message };
        self.parsed.add_warning(WarningKind::DuplicateKey, problem);
    }
}
