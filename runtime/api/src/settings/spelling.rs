//! Finds the values of a configuration file that YAML changes, such as the name `0042`, which becomes `34`.
//!
//! A node that has run with such a file must keep the changed value, which may be its identity. The parser therefore
//! accepts the file, and the commands and imports that take a new one refuse it.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::drop_nulls;
use crate::problem::plain_part;
use crate::scalar::{self, Dialect};
use crate::tree::{self, Node};
use crate::typed::{ValuePath, from_json_loosely};
use crate::typed_object::content_digest;
use crate::yaml;

const NUMBER: &str = "YAML reads this text as a number, and changes it; put it in quotes, or write the decimal number";
const OCTAL: &str = "YAML reads a leading zero as octal; put text in quotes, or write the decimal number";
const NO_SPACE: &str = "YAML reads a key and its value as one key, which is ignored; put a space after the colon";
const NULL: &str = "YAML reads this text as no value; put it in quotes, or remove it";

/// A key or a value that does not have the meaning in which it was probably written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ambiguity {
    line: usize,
    path: String,
    message: String,
    /// A digest of the place and the text. Edits to other fields do not change it.
    pub fingerprint: String,
}

impl Ambiguity {
    fn new(line: usize, path: &str, written: &str, message: &str) -> Self {
        let fingerprint = content_digest(&format!("{path}: {written}"));
        Self { line, path: plain_part(path).into(), message: message.into(), fingerprint }
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.path.is_empty() { "" } else { ": " };
        write!(f, "line {}: {}{separator}{}", self.line, self.path, self.message)
    }
}

impl std::error::Error for Ambiguity {}

/// The content of a configuration file, both as YAML reads it and as it was written.
#[derive(Clone, Debug, Default)]
pub struct Spelling {
    /// The document as it was written, for its lines.
    node: Option<Node>,
    /// The field of the document to which the two trees belong, unless they are the whole document.
    section: Option<&'static str>,
    read: Value,
    written: Value,
    /// The ambiguities that do not depend on the type of a field.
    syntax: Vec<Ambiguity>,
}

impl Spelling {
    /// Parses a file. An invalid one has no ambiguities, because [`Settings`](super::Settings) reports its error.
    pub fn new(text: &str) -> Self {
        let parsed = yaml::parse_as(text, Dialect::Configuration);
        let verbatim = yaml::parse_as(text, Dialect::Verbatim).documents.pop();
        let (Some((_, read)), Some((_, node))) = (parsed.documents.last(), verbatim) else { return Self::default() };

        let mut read = read.to_json();
        drop_nulls(&mut read);

        let mistakes = parsed.warnings.iter().filter(|warning| warning.kind.is_mistake());
        let syntax = mistakes.map(|yaml::Warning { problem, .. }| {
            let line = problem.line.unwrap_or(1);
            let written = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
            Ambiguity::new(line, "", written.trim(), &problem.message)
        });
        Self { section: None, read, written: node.to_json(), node: Some(node), syntax: syntax.collect() }
    }

    /// Returns the content of one top-level field.
    pub fn section(&self, name: &'static str) -> Self {
        let (read, written) = (self.read[name].clone(), self.written[name].clone());
        Self { node: self.node.clone(), section: Some(name), read, written, syntax: Vec::new() }
    }

    /// Returns the content without the fields that `remove` takes out of it.
    pub fn without(mut self, remove: &dyn Fn(&mut Value)) -> Self {
        remove(&mut self.read);
        remove(&mut self.written);
        self
    }

    /// Returns the ambiguities of the content, when it is decoded as a `T`.
    pub fn ambiguities<T: DeserializeOwned>(self) -> Vec<Ambiguity> {
        self.search(Some(&|json| from_json_loosely::<T>(json, Dialect::Configuration).is_ok()))
    }

    /// Like [`ambiguities`](Self::ambiguities), for content of an unknown type. Any field may hold text then, unless its
    /// number is hexadecimal.
    pub fn untyped_ambiguities(self) -> Vec<Ambiguity> {
        self.search(None)
    }

    fn search(self, decodes: Option<&dyn Fn(&Value) -> bool>) -> Vec<Ambiguity> {
        let decodes = decodes.filter(|decodes| decodes(&self.read));
        let path = self.section.map_or(ValuePath::Object, |name| ValuePath::Field(&ValuePath::Object, name));

        let mut found = self.syntax.clone();
        visit(&self.written, &path, "", &mut |path, pointer, written| {
            let Some(message) = self.problem(pointer, written, decodes) else { return };
            let path = path.to_string();
            let line = self.node.as_ref().map_or(1, |node| node.line_of(&path));
            found.push(Ambiguity::new(line, &path, written, message));
        });

        found.sort_by_key(|ambiguity| ambiguity.line);
        found
    }

    /// Returns the cause and the remedy if the scalar at a JSON pointer is ambiguous.
    fn problem(&self, pointer: &str, written: &str, decodes: Option<&dyn Fn(&Value) -> bool>) -> Option<&'static str> {
        // A field holds text if the content still decodes with a string in it.
        let holds_text = || decodes.map(|decodes| self.with_text(pointer, written).is_some_and(|json| decodes(&json)));

        match self.read.pointer(pointer).unwrap_or(&Value::Null) {
            Value::Number(number) if number.to_string() != written => {
                let is_octal =
                    written.replace('_', "").parse().is_ok_and(|decimal: f64| number.as_f64() != Some(decimal));
                if is_octal {
                    return Some(OCTAL);
                }
                holds_text().unwrap_or(!written.contains(['x', 'X'])).then_some(NUMBER)
            }
            Value::Null if written.is_empty() => pointer.rsplit_once('/')?.1.contains(':').then_some(NO_SPACE),
            Value::Null if scalar::plain(written) == tree::Value::Null => holds_text()?.then_some(NULL),
            _ => None,
        }
    }

    /// Returns the content with a string at a JSON pointer.
    fn with_text(&self, pointer: &str, text: &str) -> Option<Value> {
        let (parent, key) = pointer.rsplit_once('/')?;
        let mut json = self.read.clone();

        match json.pointer_mut(parent)? {
            Value::Object(fields) => drop(fields.insert(key.replace("~1", "/").replace("~0", "~"), text.into())),
            list => *list.get_mut(key.parse::<usize>().ok()?)? = text.into(),
        }
        Some(json)
    }
}

/// Calls `each` with the path, the JSON pointer and the text of every string in a tree.
fn visit(json: &Value, path: &ValuePath<'_>, pointer: &str, each: &mut dyn FnMut(&ValuePath<'_>, &str, &str)) {
    match json {
        Value::String(text) => each(path, pointer, text),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                visit(item, &ValuePath::Item(path, index), &format!("{pointer}/{index}"), each);
            }
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                let pointer = format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
                // A key with a dot needs brackets, or its line would not be found.
                let path = if key.contains('.') { ValuePath::Key(path, key) } else { ValuePath::Field(path, key) };
                visit(value, &path, &pointer, each);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Default, serde::Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Sample {
        name: Option<String>,
        labels: BTreeMap<String, String>,
        names: Vec<String>,
        numbers: Vec<f64>,
        limit: Option<u32>,
    }

    fn find(text: &str) -> Vec<Ambiguity> {
        Spelling::new(text).ambiguities::<Sample>()
    }

    #[test]
    fn changed_text_is_found() {
        for value in
            ["0042", "0089", "007", "1.10", "1e3", "0x1f", "1_000", "+49", "123456789012345678901", "null", "~"]
        {
            for (text, place) in [
                (format!("limit: 1\nname: {value}"), "line 2: name: "),
                (format!("labels:\n  a: b\n  example.com/site: {value}"), "line 3: labels[example.com/site]: "),
                (format!("names: [a, {value}]"), "line 1: names[1]: "),
            ] {
                let found = Vec::from_iter(find(&text).iter().map(Ambiguity::to_string));
                let is_refused = crate::parse_settings::<Sample>(&text).is_err();
                assert!(is_refused || matches!(&found[..], [only] if only.starts_with(place)), "{text}: {found:?}");
            }
        }

        for text in
            ["limit: 017", "labels: {0042: a}", "labels: {no: a}", "name: !s3cret", "name: &s3cret", "{limit:3}"]
        {
            assert_eq!(find(text).len(), 1, "{text}");
        }
    }

    #[test]
    fn unchanged_text_and_plain_numbers_pass() {
        let text = "name: '0042'\nnames: [42, 1.5, 1.0, 2027-01-09, 1.2.3, 'null']\nlabels: {7: a, b: }\n\
                    numbers: [0x48, 0.90, 1_000, 1e3, 007]\nlimit: null";
        assert_eq!(find(text), []);
    }

    #[test]
    fn fingerprint_ignores_other_fields() {
        let fingerprint = |text| find(text).remove(0).fingerprint;
        assert_eq!(fingerprint("name: 0042"), fingerprint("limit: 3\nname: 0042"));
        assert_ne!(fingerprint("name: 0042"), fingerprint("name: 0043"));
    }
}
