//! YAML parsing into document trees.
//!
//! Manifests are untrusted, so the input size, the nesting depth and the expansion of aliases are all limited.

use std::collections::{HashMap, HashSet};

use saphyr_parser::{Event, Parser, ScalarStyle, Span};

use crate::tree::{Entry, Node, Value};
use crate::{json, scalar};

/// Maximum input size in bytes. It equals the API server's request body limit.
pub const MAX_BYTES: usize = 3 << 20;
/// Maximum nesting depth. The deepest field of a pod is at depth 15.
pub const MAX_DEPTH: usize = 64;
/// Maximum number of values in one document after alias expansion.
pub const MAX_VALUES: usize = 100_000;
/// Maximum number of bytes of text in one document after alias expansion.
pub const MAX_UNFOLDED_BYTES: usize = 2 * MAX_BYTES;

/// An error that stopped parsing.
#[derive(Debug)]
pub(crate) struct ParseError {
    /// 1-based index of the document.
    pub(crate) document: usize,
    /// 1-based line, if known.
    pub(crate) line: Option<usize>,
    /// Description of the error and its remedy.
    pub(crate) message: String,
}

/// Parses documents until the first error, which is returned too. Empty documents are omitted but counted in the
/// indices.
pub(crate) fn documents(text: &str) -> (Vec<(usize, Node)>, Option<ParseError>) {
    if text.len() > MAX_BYTES {
        let message =
            format!("the file has {} bytes and the limit is {MAX_BYTES}; split it into several files", text.len());
        return (Vec::new(), Some(ParseError { document: 1, line: None, message }));
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.trim_start().starts_with('{')
        && let Some(documents) = json::documents(text)
    {
        return (documents, None);
    }
    let mut reader = Reader::default();
    let mut parser = Parser::new_from_str(text);
    while let Some(next) = parser.next_event() {
        let (line, message) = match next {
            Ok((event, span)) => match reader.event(event, span) {
                Ok(()) => continue,
                Err(message) => (span.start.line(), message),
            },
            // The parser may hit its own recursion limit before it emits an event.
            Err(error) if error.info().contains("recursion limit") => (error.marker().line(), too_deep()),
            Err(error) => (error.marker().line(), format!("this is not YAML: {}", error.info())),
        };
        let document = reader.document.max(1);
        return (reader.documents, Some(ParseError { document, line: Some(line), message }));
    }
    (reader.documents, None)
}

#[derive(Default)]
struct Reader {
    documents: Vec<(usize, Node)>,
    /// 1-based index of the current document.
    document: usize,
    open: Vec<Open>,
    anchors: HashMap<usize, Node>,
    /// Number of values in the current document, including those copied for anchors and aliases.
    values: usize,
    /// Bytes of text in the current document, counted in the same way.
    bytes: usize,
}

/// A list or map that has not been closed yet.
struct Open {
    line: usize,
    /// ID of the YAML anchor on this value, or 0 if it has none.
    anchor: usize,
    content: Content,
}

enum Content {
    List(Vec<Node>),
    /// `merged` holds the entries from `<<`, which explicit entries override.
    Map {
        entries: Vec<Entry>,
        merged: Vec<Entry>,
        key: Option<Key>,
    },
}

/// A key whose value has not been parsed yet.
struct Key {
    text: String,
    line: usize,
    /// Whether the key is an unquoted `<<`.
    merges: bool,
}

impl Reader {
    fn event(&mut self, event: Event<'_>, span: Span) -> Result<(), String> {
        let line = span.start.line();
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd => Ok(()),
            Event::DocumentStart(_) => {
                self.document += 1;
                self.anchors.clear();
                (self.values, self.bytes) = (0, 0);
                Ok(())
            }
            Event::DocumentEnd => Ok(()),
            Event::Alias(anchor) => {
                let Some(node) = self.anchors.get(&anchor) else {
                    return Err("an alias inside its own anchor is recursive; remove it".into());
                };
                // Check the size before copying, to stop a "billion laughs" attack.
                let TreeSize { values, bytes, depth } = TreeSize::measure(node);
                if !self.within_limits(values, bytes) {
                    return Err(too_large());
                }
                if self.open.len() + depth > MAX_DEPTH {
                    return Err(too_deep());
                }
                let mut copy = node.clone();
                self.count(values, bytes)?;
                copy.line = line;
                self.add(copy, 0)
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.count(1, text.len())?;
                let is_plain = style == ScalarStyle::Plain;
                let is_text = tag.as_ref().is_some_and(|tag| tag.is_yaml_core_schema() && tag.suffix == "str");
                let value =
                    if is_plain && !is_text { scalar::plain(&text) } else { Value::Str(text.clone().into_owned()) };
                if let Some(Open { content: Content::Map { key: key @ None, .. }, .. }) = self.open.last_mut() {
                    *key = Some(Key { merges: is_plain && text == "<<", text: key_text(&value, &text), line });
                    return Ok(());
                }
                self.add(Node { line, value }, anchor)
            }
            Event::SequenceStart(anchor, _) => self.begin(line, anchor, Content::List(Vec::new())),
            Event::MappingStart(anchor, _) => {
                self.begin(line, anchor, Content::Map { entries: Vec::new(), merged: Vec::new(), key: None })
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(Open { line, anchor, content }) = self.open.pop() else { return Ok(()) };
                let value = match content {
                    Content::List(items) => Value::List(items),
                    Content::Map { entries, merged, .. } => Value::Map(with_merged(entries, merged)),
                };
                self.add(Node { line, value }, anchor)
            }
        }
    }

    fn begin(&mut self, line: usize, anchor: usize, content: Content) -> Result<(), String> {
        self.count(1, 0)?;
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep());
        }
        if let Some(Open { content: Content::Map { key: None, .. }, .. }) = self.open.last() {
            return Err(
                "a key must be a scalar, not a list or map; a value that begins with { or [ may need quotes".into()
            );
        }
        self.open.push(Open { line, anchor, content });
        Ok(())
    }

    /// Adds a value under the pending key, to the end of the open list, or as the document root.
    fn add(&mut self, node: Node, anchor: usize) -> Result<(), String> {
        if anchor > 0 {
            let TreeSize { values, bytes, .. } = TreeSize::measure(&node);
            self.count(values, bytes)?;
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            None if node.value == Value::Null => {}
            None => self.documents.push((self.document, node)),
            Some(Open { content: Content::List(items), .. }) => items.push(node),
            Some(Open { content: Content::Map { entries, merged, key }, .. }) => match key.take() {
                Some(Key { merges: true, .. }) => merge(merged, node)?,
                Some(Key { text, line, .. }) => entries.push(Entry { key: text, line, value: node }),
                None => return Err("a key must be a scalar, not an alias".into()),
            },
        }
        Ok(())
    }

    fn within_limits(&self, values: usize, bytes: usize) -> bool {
        self.values.saturating_add(values) <= MAX_VALUES && self.bytes.saturating_add(bytes) <= MAX_UNFOLDED_BYTES
    }

    fn count(&mut self, values: usize, bytes: usize) -> Result<(), String> {
        if !self.within_limits(values, bytes) {
            return Err(too_large());
        }
        self.values += values;
        self.bytes += bytes;
        Ok(())
    }
}

fn too_deep() -> String {
    format!("values are nested deeper than {MAX_DEPTH}, which no Kubernetes object requires")
}

fn too_large() -> String {
    format!(
        "the document expands to more than {MAX_VALUES} values or {MAX_UNFOLDED_BYTES} bytes; \
         split it, or write the values out instead of using so many aliases"
    )
}

/// Size of a tree.
#[derive(Clone, Copy, Default)]
struct TreeSize {
    values: usize,
    /// Bytes of text.
    bytes: usize,
    /// Nesting depth of lists and maps.
    depth: usize,
}

impl TreeSize {
    fn measure(node: &Node) -> Self {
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

    fn and(self, other: Self) -> Self {
        Self { values: self.values + other.values, bytes: self.bytes + other.bytes, depth: self.depth.max(other.depth) }
    }

    fn nested(self) -> Self {
        Self { values: self.values + 1, bytes: self.bytes, depth: self.depth + 1 }
    }
}

/// Converts a key to a string. As in kubectl, `on:` becomes the key `true`.
fn key_text(value: &Value, written: &str) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        _ => written.into(),
    }
}

/// Handles the merge key: `<<: {…}` and `<<: [{…}, …]`.
fn merge(merged: &mut Vec<Entry>, node: Node) -> Result<(), String> {
    let sources = match node.value {
        Value::List(items) => items,
        _ => vec![node],
    };
    for source in sources {
        let Value::Map(entries) = source.value else {
            return Err("the merge key << takes a map or a list of maps".into());
        };
        merged.extend(entries);
    }
    Ok(())
}

/// Combines explicit and merged entries. Explicit entries take precedence regardless of position, then earlier merged
/// maps.
fn with_merged(mut entries: Vec<Entry>, merged: Vec<Entry>) -> Vec<Entry> {
    if merged.is_empty() {
        return entries;
    }
    let mut known: HashSet<String> = entries.iter().map(|entry| entry.key.clone()).collect();
    entries.extend(merged.into_iter().filter(|entry| known.insert(entry.key.clone())));
    entries
}
