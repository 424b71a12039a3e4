//! The current record of an awk program and its fields.

use std::rc::Rc;

use super::ast::{FS, OFS, RS};
use super::value::{Text, Value};
use super::{Awk, Run};
use crate::regex::Regex;

/// Maximum number of fields that an assignment can create.
const MAX_FIELDS: usize = 1 << 20;

/// `$0` and its fields. Each is derived from the other when it is needed.
#[derive(Default)]
pub(super) struct Record {
    text: Text,
    fields: Vec<Value>,
    /// The value that `FS` had when the text was set, until the text is split.
    unsplit: Option<Value>,
    /// The value that `OFS` had when a field was assigned, until the text is rebuilt.
    unjoined: Option<Text>,
}

impl Awk<'_> {
    pub(super) fn set_record(&mut self, text: Text) {
        self.record =
            Record { text, fields: Vec::new(), unsplit: Some(self.globals[FS].value.clone()), unjoined: None };
    }

    pub(super) fn whole_record(&mut self) -> Run<Text> {
        if let Some(separator) = self.record.unjoined.take() {
            let mut text = Vec::new();
            for (index, field) in self.record.fields.iter().enumerate() {
                text.extend_from_slice(if index > 0 { &separator } else { b"" });
                text.extend_from_slice(&self.string(field)?);
            }
            self.record.text = text.into();
        }
        Ok(Rc::clone(&self.record.text))
    }

    pub(super) fn fields(&mut self) -> Run<&mut Vec<Value>> {
        if let Some(separator) = self.record.unsplit.take() {
            let (text, separator) = (Rc::clone(&self.record.text), self.string(&separator)?);
            // If records are paragraphs, a newline also separates fields.
            let is_paragraph = self.special(RS)?.is_empty();
            for line in text.split(|byte| is_paragraph && *byte == b'\n') {
                let fields = self.split(line, &separator)?;
                self.record.fields.extend(fields);
            }
        }
        Ok(&mut self.record.fields)
    }

    /// Sets the number of fields and returns them for an assignment.
    pub(super) fn resize_fields(&mut self, count: usize) -> Run<&mut Vec<Value>> {
        if count > self.fields()?.len().max(MAX_FIELDS) {
            return Err(format!("a record cannot have more than {MAX_FIELDS} fields").into());
        }
        self.record.unjoined = Some(self.special(OFS)?);
        self.record.fields.resize(count, Value::input(b""));
        Ok(&mut self.record.fields)
    }

    /// Splits a text at a separator that has the meaning of `FS`.
    pub(super) fn split(&mut self, text: &[u8], separator: &Text) -> Run<Vec<Value>> {
        Ok(match **separator {
            _ if text.is_empty() => Vec::new(),
            [] => text.chunks(1).map(Value::input).collect(),
            [b' '] => text.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty()).map(Value::input).collect(),
            [separator] => text.split(|byte| *byte == separator).map(Value::input).collect(),
            _ => split_at_matches(text, &*self.compile(separator)?),
        })
    }
}

pub(super) fn split_at_matches(text: &[u8], regex: &Regex) -> Vec<Value> {
    let (mut fields, mut start) = (Vec::new(), 0);
    for found in regex.find_all(text).map(|found| found.range()).filter(|found| !found.is_empty()) {
        fields.push(Value::input(&text[start..found.start]));
        start = found.end;
    }
    fields.extend((!text.is_empty()).then(|| Value::input(&text[start..])));
    fields
}
