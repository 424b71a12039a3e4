//! Limits on the size of a document. Manifests are untrusted, and aliases can expand exponentially.

use crate::tree::{Entry, Node, Value};
pub use crate::tree::{MAX_DEPTH, MAX_VALUES};

/// Maximum input size in bytes. It equals the API server's request body limit.
pub const MAX_BYTES: usize = 3 << 20;
/// Maximum number of bytes of text in one document after alias expansion, and in all aliases of one input.
pub const MAX_UNFOLDED_BYTES: usize = 2 * MAX_BYTES;

/// Maximum total length of the `%TAG` directives of a document. The parsers copy a directive's prefix for each tag.
const MAX_TAG_DIRECTIVE_BYTES: usize = 4096;

/// Returns an error message if the `%TAG` directives in a text are too long.
pub(super) fn tag_directive_error(text: &str) -> Option<String> {
    let lines = text[text.find("%TAG")?..].split(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}']);
    let is_directive = |line: &&str| line.strip_prefix("%TAG").is_some_and(|rest| rest.trim_start().starts_with('!'));
    let bytes: usize = lines.filter(is_directive).map(str::len).sum();
    (bytes > MAX_TAG_DIRECTIVE_BYTES)
        .then(|| format!("the %TAG directives have more than {MAX_TAG_DIRECTIVE_BYTES} bytes; remove them"))
}

pub(super) fn too_deep() -> String {
    format!("values are nested deeper than {MAX_DEPTH}, which no Kubernetes object requires")
}

pub(super) fn too_large() -> String {
    format!(
        "the document expands to more than {MAX_VALUES} values or {MAX_UNFOLDED_BYTES} bytes; \
         split it, or write the values out instead of using so many aliases"
    )
}

pub(super) fn too_many_aliases() -> String {
    format!(
        "the aliases of all documents expand to more than {MAX_VALUES} values or {MAX_UNFOLDED_BYTES} bytes; \
         split the file, or write the values out"
    )
}

/// Size of a tree.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TreeSize {
    pub(super) values: usize,
    /// Bytes of text.
    pub(super) bytes: usize,
    /// Nesting depth of lists and maps.
    pub(super) depth: usize,
}

impl TreeSize {
    pub(super) fn measure(node: &Node) -> Self {
        match &node.value {
            Value::Str(text) => Self { values: 1, bytes: text.len(), depth: 0 },
            Value::List(items) => items.iter().fold(Self::default(), |all, item| all.and(Self::measure(item))).nested(),
            Value::Map(entries) => {
                let key = |entry: &Entry| Self { values: 1, bytes: entry.key.len(), depth: 0 };
                let weights = entries.iter().map(|entry| key(entry).and(Self::measure(&entry.value)));
                weights.fold(Self::default(), Self::and).nested()
            }
            _ => Self { values: 1, bytes: 0, depth: 0 },
        }
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self { values: self.values + other.values, bytes: self.bytes + other.bytes, depth: self.depth.max(other.depth) }
    }

    fn nested(self) -> Self {
        Self { values: self.values + 1, bytes: self.bytes, depth: self.depth + 1 }
    }
}
