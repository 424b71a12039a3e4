//! A parsed document tree with line numbers.

/// A value and its line.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    /// 1-based line in the file.
    pub(crate) line: usize,
    /// The parsed value.
    pub(crate) value: Value,
}

/// A YAML or JSON value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Int(i64),
    /// A float, or an integer that does not fit in 64 bits.
    Float(f64),
    Str(String),
    List(Vec<Node>),
    /// Entries in source order. A key may be repeated, except in a manifest.
    Map(Vec<Entry>),
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    /// The key.
    pub(crate) key: String,
    /// The key's line.
    pub(crate) line: usize,
    /// The value.
    pub(crate) value: Node,
}

impl Node {
    /// Returns the first entry with the given key.
    pub(crate) fn entry(&self, key: &str) -> Option<&Entry> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|entry| entry.key == key),
            _ => None,
        }
    }

    /// Returns the value of a key if it is a string.
    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        match &self.entry(key)?.value.value {
            Value::Str(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the line of a field. If the field is absent, returns the line of its closest ancestor.
    pub(crate) fn line_of(&self, path: &str) -> usize {
        self.walk(path).0
    }

    /// Formats the value of a scalar field for a message, truncating long strings.
    pub(crate) fn display_value(&self, path: &str) -> Option<String> {
        match self.walk(path) {
            (_, Some(node)) => match &node.value {
                Value::Str(text) => Some(format!("{:?}", truncated(text))),
                Value::Int(value) => Some(value.to_string()),
                Value::Float(value) => Some(value.to_string()),
                Value::Bool(value) => Some(value.to_string()),
                Value::Null | Value::List(_) | Value::Map(_) => None,
            },
            (_, None) => None,
        }
    }

    /// Follows `path` as far as possible. Returns the last line reached and, if the whole path exists, its value.
    fn walk(&self, path: &str) -> (usize, Option<&Self>) {
        let mut node = self;
        let mut line = self.line;
        for segment in segments(path) {
            let next = match &node.value {
                Value::Map(_) => node.entry(segment).map(|entry| (entry.line, &entry.value)),
                Value::List(items) => {
                    segment.parse().ok().and_then(|index: usize| items.get(index)).map(|item| (item.line, item))
                }
                _ => None,
            };
            let Some((found, below)) = next else { return (line, None) };
            line = found;
            node = below;
        }
        (line, Some(node))
    }

    /// Converts the tree to JSON without a schema.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(value) => (*value).into(),
            Value::Int(value) => (*value).into(),
            Value::Float(value) => serde_json::Number::from_f64(*value).map_or(serde_json::Value::Null, Into::into),
            Value::Str(value) => value.as_str().into(),
            Value::List(items) => items.iter().map(Self::to_json).collect(),
            Value::Map(entries) => entries
                .iter()
                .map(|entry| (entry.key.clone(), entry.value.to_json()))
                .collect::<serde_json::Map<_, _>>()
                .into(),
        }
    }

    /// Builds a tree from JSON. All line numbers are 1.
    pub(crate) fn from_json(json: &serde_json::Value) -> Self {
        use serde_json::Value as Json;
        let value = match json {
            Json::Null => Value::Null,
            Json::Bool(value) => Value::Bool(*value),
            Json::Number(number) => {
                number.as_i64().map_or_else(|| Value::Float(number.as_f64().unwrap_or(f64::MAX)), Value::Int)
            }
            Json::String(text) => Value::Str(text.clone()),
            Json::Array(items) => Value::List(items.iter().map(Self::from_json).collect()),
            Json::Object(entries) => {
                let entry =
                    |(key, value): (&String, _)| Entry { key: key.clone(), line: 1, value: Self::from_json(value) };
                Value::Map(entries.iter().map(entry).collect())
            }
        };
        Self { line: 1, value }
    }

    /// Describes the value for an error message.
    pub(crate) fn describe(&self) -> String {
        match &self.value {
            Value::Null => "nothing".into(),
            Value::Bool(value) => value.to_string(),
            Value::Int(value) => format!("the number {value}"),
            Value::Float(value) => format!("the number {value}"),
            Value::Str(value) => format!("the string {:?}", truncated(value)),
            Value::List(_) => "a list".into(),
            Value::Map(_) => "a map".into(),
        }
    }
}

/// Truncates a long value so that a message fits on one line.
fn truncated(text: &str) -> String {
    const MAX: usize = 40;
    if text.chars().count() <= MAX { text.into() } else { text.chars().take(MAX).chain(['…']).collect() }
}

/// Splits a path into field names, indices and keys.
fn segments(path: &str) -> impl Iterator<Item = &str> {
    let mut rest = path;
    core::iter::from_fn(move || {
        rest = rest.strip_prefix('.').unwrap_or(rest);
        if rest.is_empty() {
            return None;
        }
        let (segment, after) = match rest.strip_prefix('[') {
            Some(inner) => inner.split_once(']').unwrap_or((inner, "")),
            None => {
                let end = rest.find(['.', '[']).unwrap_or(rest.len());
                rest.split_at(end)
            }
        };
        rest = after;
        Some(segment)
    })
}
