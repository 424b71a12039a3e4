//! A YAML or JSON document as a tree in which every node has its line, with typed accessors.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScanError};

/// Maximum nesting of collections, including the nesting that aliases add.
const MAX_DEPTH: usize = 16;

/// A mistake in a document.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub(crate) struct Error {
    pub(crate) line: usize,
    pub(crate) message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Clone)]
pub(crate) struct Node {
    line: usize,
    depth: usize,
    content: Content,
}

/// The content of a node. Aliases share it, so they cannot multiply the memory that a document needs.
#[derive(Clone)]
enum Content {
    Scalar(Rc<str>),
    List(Rc<[Node]>),
    /// Keys and values, alternating.
    Mapping(Rc<[Node]>),
}

/// Parses a text that contains exactly one document.
pub(crate) fn parse(text: &str) -> Result<Node> {
    let mut anchors = std::collections::BTreeMap::<usize, Node>::new();
    let mut parents = Vec::new();
    let mut nodes: Vec<Node> = Vec::new();

    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (event, span) = event.map_err(|error| syntax_error(text, &error))?;
        let line = span.start.line();
        let error = |message: &str| Error { line, message: message.to_owned() };

        let (node, anchor) = match event {
            Event::Scalar(text, _, anchor, _) => {
                (Node { line, depth: 0, content: Content::Scalar(text.into()) }, anchor)
            }
            Event::Alias(id) => {
                (anchors.get(&id).ok_or_else(|| error("an alias cannot refer to its parent"))?.clone(), 0)
            }
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                if parents.len() == MAX_DEPTH {
                    return Err(error("the document is nested too deeply"));
                }
                parents.push((line, anchor, nodes.len()));
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let (line, anchor, start) = parents.pop().expect("the parser balances its events");
                let children: Rc<[Node]> = nodes.drain(start..).collect();
                let depth = 1 + children.iter().map(|child| child.depth).max().unwrap_or(0);
                let collection = if event == Event::MappingEnd { Content::Mapping } else { Content::List };
                (Node { line, depth, content: collection(children) }, anchor)
            }
            _ => continue,
        };

        if node.depth > MAX_DEPTH {
            return Err(error("the document is nested too deeply"));
        }
        if anchor != 0 {
            anchors.insert(anchor, node.clone());
        }
        nodes.push(node);
    }

    // A stray `---` results in an empty document.
    nodes.retain(|node| !matches!(node.scalar(), Some("" | "~")));
    match &nodes[..] {
        [] => Err(Error { line: 1, message: "the document is empty".to_owned() }),
        [root] => Ok(root.clone()),
        [_, second, ..] => Err(second.error("a second document starts here; merge it into the first")),
    }
}

fn syntax_error(text: &str, error: &ScanError) -> Error {
    let line = error.marker().line();

    // Text from a PDF manual can contain no-break spaces, which look like spaces but separate nothing.
    let suspect = text.lines().take(line).position(|line| line.contains('\u{a0}'));
    let hint = suspect.map(|index| format!("; replace the no-break space in line {}", index + 1));
    Error { line, message: format!("invalid syntax: {}{}", error.info(), hint.unwrap_or_default()) }
}

impl Node {
    pub(crate) fn error(&self, message: impl Into<String>) -> Error {
        Error { line: self.line, message: message.into() }
    }

    /// Returns the value of a key, if this is a mapping that has it.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.entries()?.iter().find_map(|[key, node]| is_same_word(name, key.scalar()?).then_some(node))
    }

    pub(crate) fn scalar(&self) -> Option<&str> {
        match &self.content {
            Content::Scalar(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the entries, if this is a list.
    pub(crate) fn items(&self) -> Option<&[Self]> {
        if let Content::List(items) = &self.content { Some(items) } else { None }
    }

    /// Returns the keys with their values, if this is a mapping.
    pub(crate) fn entries(&self) -> Option<&[[Self; 2]]> {
        if let Content::Mapping(entries) = &self.content { Some(entries.as_chunks().0) } else { None }
    }

    /// Returns a scalar in the same line.
    pub(crate) fn with_text(&self, text: &str) -> Self {
        Self { content: Content::Scalar(text.into()), ..*self }
    }

    /// Returns a mapping in the same line.
    pub(crate) fn with_entries(&self, entries: &[[Self; 2]]) -> Self {
        Self { content: Content::Mapping(entries.as_flattened().into()), ..*self }
    }

    /// Returns the fields of a mapping whose keys are unique and all in `known`.
    pub(crate) fn fields(&self, known: &[&'static str]) -> Result<Fields<'_>> {
        self.fields_with_aliases(known, &[])
    }

    /// Like [`fields`](Self::fields), with a table of other spellings for [`lookup`].
    pub(crate) fn fields_with_aliases(&self, known: &[&'static str], aliases: &[(&str, &str)]) -> Result<Fields<'_>> {
        let Some(entries) = self.entries() else {
            return Err(self.error(format!("expected a mapping with the fields {}", known.join(", "))));
        };

        let mut fields = Fields { node: self, fields: Vec::new() };
        for [key, node] in entries {
            let name = key.scalar().unwrap_or_default();
            let find = |name: &str| known.iter().copied().find(|known| is_same_word(known, name));
            let Some(name) = find(name).or_else(|| find(lookup(aliases, name)?)) else {
                return Err(key.error(format!("unknown field {name:?}; use one of {}", known.join(", "))));
            };
            if fields.get(name).is_some() {
                return Err(key.error(format!("`{name}` is set twice; remove one")));
            }
            fields.fields.push(Field { name, line: key.line, node });
        }
        Ok(fields)
    }
}

/// The entries of a mapping.
pub(crate) struct Fields<'a> {
    node: &'a Node,
    fields: Vec<Field<'a>>,
}

impl<'a> Fields<'a> {
    pub(crate) fn get(&self, name: &str) -> Option<Field<'a>> {
        self.fields.iter().find(|field| field.name == name).copied()
    }

    pub(crate) fn require(&self, name: &str) -> Result<Field<'a>> {
        self.get(name).ok_or_else(|| self.node.error(format!("`{name}` is missing; add it")))
    }

    /// Converts a field, or returns `default` if it is absent.
    pub(crate) fn or<T>(&self, name: &str, default: T, convert: impl FnOnce(Field<'a>) -> Result<T>) -> Result<T> {
        self.get(name).map_or(Ok(default), convert)
    }

    /// Fails if one of the named fields is present. `scope` states where these fields are valid.
    pub(crate) fn forbid(&self, names: &[&str], scope: &str) -> Result<()> {
        let present = names.iter().find_map(|name| self.get(name));
        present.map_or(Ok(()), |field| Err(field.error(&format!("applies only to {scope}; remove it"))))
    }
}

/// One entry of a mapping.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    name: &'a str,
    line: usize,
    node: &'a Node,
}

impl<'a> Field<'a> {
    /// Returns an error that consists of the field's name and `predicate`.
    pub(crate) fn error(self, predicate: &str) -> Error {
        Error { line: self.line, message: format!("`{}` {predicate}", self.name) }
    }

    pub(crate) fn list(self) -> Result<&'a [Node]> {
        self.node.items().ok_or_else(|| self.error("is not a list; start each entry with `- `"))
    }

    /// Returns the entries of a list, or else the field itself.
    pub(crate) fn items(self) -> Vec<Self> {
        self.list().map_or_else(|_| vec![self], |nodes| nodes.iter().map(|node| Self { node, ..self }).collect())
    }

    pub(crate) fn text(self) -> Result<&'a str> {
        self.node.scalar().ok_or_else(|| self.error("is a list or a mapping; use a single value"))
    }

    /// Converts a scalar. `expected` describes the values that `convert` accepts.
    pub(crate) fn parse<T>(self, expected: &str, convert: impl FnOnce(&'a str) -> Option<T>) -> Result<T> {
        let text = self.text()?;
        convert(text).ok_or_else(|| self.error(&format!("cannot be {text:?}; use {expected}")))
    }

    pub(crate) fn integer<T: TryFrom<i128> + PartialOrd + Display>(self, range: RangeInclusive<T>) -> Result<T> {
        self.parse(&format!("an integer from {} to {}", range.start(), range.end()), |text| {
            T::try_from(integer(text)?).ok().filter(|number| range.contains(number))
        })
    }

    pub(crate) fn number(self) -> Result<f64> {
        self.parse("a number such as 0.1", |text| text.parse().ok().filter(|number: &f64| number.is_finite()))
    }

    /// Converts a scalar with [`lookup`].
    pub(crate) fn choice<T: Copy>(self, choices: &[(&str, T)]) -> Result<T> {
        let names: Vec<_> = choices.iter().map(|(names, _)| main_name(names)).collect();
        self.parse(&format!("one of {}", names.join(", ")), |text| lookup(choices, text))
    }
}

/// Parses a decimal or hexadecimal integer. Leading zeros do not mean octal.
pub(crate) fn integer(text: &str) -> Option<i128> {
    match text.strip_prefix("0x").or(text.strip_prefix("0X")).or(text.strip_suffix(['h', 'H'])) {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(i128::from),
        None => text.parse().ok(),
    }
}

/// Returns the value for a word. Each key lists its spellings, separated by `|`.
pub(crate) fn lookup<T: Copy>(choices: &[(&str, T)], word: &str) -> Option<T> {
    choices.iter().find(|(names, _)| names.split('|').any(|name| is_same_word(name, word))).map(|(_, value)| *value)
}

/// Returns the first spelling in a key of [`lookup`].
pub(crate) fn main_name(names: &str) -> &str {
    names.split('|').next().unwrap_or(names)
}

/// Compares without regard to case and separators, so that `word_order` equals `wordOrder`.
fn is_same_word(name: &str, typed: &str) -> bool {
    let typed = typed.bytes().filter(|byte| !b" -_".contains(byte));
    typed.map(|byte| byte.to_ascii_lowercase()).eq(name.bytes().map(|byte| byte.to_ascii_lowercase()))
}
