//! Assignment to variables, array elements and whole arrays.

use super::options::Options;
use super::syntax::{Assigned, Assignment};
use super::variables::{Key, Value, is_name, split_subscript};
use super::{Flow, Shell};

/// An assignment whose words have been expanded.
#[derive(Clone)]
pub(super) struct Update {
    /// `NAME` or `NAME[INDEX]`.
    pub(super) target: String,
    pub(super) appends: bool,
    pub(super) is_array: bool,
    /// The values with their optional keys. There is exactly one unless `is_array` is set.
    pub(super) values: Vec<(Option<String>, String)>,
}

impl Update {
    /// Returns `NAME=VALUE`, or `NAME=(VALUE…)` for an array.
    pub(super) fn text(&self) -> String {
        let values: Vec<&str> = self.values.iter().map(|(_, value)| value.as_str()).collect();
        let (open, close) = if self.is_array { ("(", ")") } else { ("", "") };
        format!("{}{}={open}{}{close}", self.target, if self.appends { "+" } else { "" }, values.join(" "))
    }
}

impl Shell {
    pub(super) async fn expand_assignment(&mut self, assignment: &Assignment) -> Result<Update, Flow> {
        let mut target = assignment.name.clone();
        if let Some(index) = &assignment.index {
            target += &format!("[{}]", self.expand_text(index).await?);
        }
        let mut values = Vec::new();
        match &assignment.value {
            Assigned::Scalar(word) => values.push((None, self.expand_text(word).await?)),
            Assigned::Array(elements) => {
                for (key, word) in elements {
                    match key {
                        Some(key) => values.push((Some(self.expand_text(key).await?), self.expand_text(word).await?)),
                        None => values.extend(self.expand_fields(word).await?.into_iter().map(|value| (None, value))),
                    }
                }
            }
        }
        let is_array = matches!(assignment.value, Assigned::Array(_));
        Ok(Update { target, appends: assignment.appends, is_array, values })
    }

    /// Sets `NAME` or `NAME[INDEX]`. Assigning to a read-only variable is a fatal error.
    pub(super) fn assign(&mut self, target: &str, value: String) -> Result<(), Flow> {
        self.store(target, value, false).map_err(|message| self.fatal(&message))
    }

    /// Replaces a variable with an indexed array.
    pub(super) fn assign_list(&mut self, name: &str, values: Vec<String>) -> Result<(), String> {
        self.vars.writable(checked_name(name)?)?.value = Value::list(values);
        Ok(())
    }

    pub(super) fn apply(&mut self, mut update: Update) -> Result<(), String> {
        if !update.is_array {
            return self.store(&update.target, update.values.remove(0).1, update.appends);
        }
        let name = checked_name(&update.target)?;
        let variable = self.vars.writable(name)?;
        if !update.appends || matches!(variable.value, Value::Unset) {
            variable.value = Value::Array(Vec::new());
        }
        let (is_associative, mut next) = (variable.is_associative, variable.value.next_index());
        for (index, value) in update.values {
            let key = match index {
                Some(index) => self.key(name, &index)?,
                None if is_associative => return Err(format!("{name}: {value}: needs a key, as in [KEY]=VALUE")),
                None => Key::Index(next),
            };
            if let Key::Index(index) = key {
                next = index.saturating_add(1);
            }
            self.vars.entry(name).value.set_element(key, Some(value));
        }
        Ok(())
    }

    /// Sets or appends to `NAME` or `NAME[INDEX]`.
    pub(super) fn store(&mut self, target: &str, mut value: String, appends: bool) -> Result<(), String> {
        let (name, index) = split_subscript(target);
        let key = self.key(checked_name(name)?, index.unwrap_or("0"))?;
        let variable = self.vars.writable(name)?;
        let old = if appends { variable.value.element(&key).unwrap_or_default().to_owned() } else { String::new() };
        if variable.is_integer {
            value = self.calculate(&old)?.wrapping_add(self.calculate(&value)?).to_string();
        } else if appends {
            value = old + &value;
        }
        self.note_assignment(name, &value);
        let variable = self.vars.entry(name);
        variable.is_exported |= self.options.has(Options::ALLEXPORT);
        match variable.value {
            Value::Unset | Value::Scalar(_) if index.is_none() => variable.value = Value::Scalar(value),
            _ => variable.value.set_element(key, Some(value)),
        }
        Ok(())
    }

    /// Evaluates the index of an element. A negative index counts from the end.
    pub(super) fn key(&mut self, name: &str, index: &str) -> Result<Key, String> {
        if self.vars.all.get(name).is_some_and(|variable| variable.is_associative) {
            return Ok(Key::Name(index.to_owned()));
        }
        let number = if index == "0" { 0 } else { self.calculate(index)? };
        let number = if number < 0 { number + self.variable(name).next_index() } else { number };
        if number < 0 { Err(format!("{name}[{index}]: bad array subscript")) } else { Ok(Key::Index(number)) }
    }

    /// Returns the value of `NAME` or `NAME[INDEX]`.
    pub(super) fn fetch(&mut self, target: &str) -> Result<Option<String>, String> {
        let (name, index) = split_subscript(target);
        let key = self.key(name, index.unwrap_or("0"))?;
        if name == "BASH_REMATCH" && key > Key::Index(9) {
            return Err(format!("{target}: only the first 9 groups are stored"));
        }
        Ok(self.variable(name).element(&key).map(str::to_owned))
    }
}

/// Returns the text if it is a valid variable name.
pub(super) fn checked_name(text: &str) -> Result<&str, String> {
    if is_name(text) { Ok(text) } else { Err(format!("{text}: bad variable name")) }
}
