//! Shell variables, including arrays and function locals.

use std::collections::BTreeMap;

/// The key of an array element.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Index(i64),
    Name(String),
}

/// The value of a variable. A variable can exist without one: `export X`.
#[derive(Clone, Default)]
pub(super) enum Value {
    #[default]
    Unset,
    Scalar(String),
    /// The elements, sorted by key.
    Array(Vec<(Key, String)>),
}

impl Value {
    /// Returns an array with the indices 0, 1, …
    pub(super) fn list(values: Vec<String>) -> Value {
        Value::Array((0..).map(Key::Index).zip(values).collect())
    }

    /// Returns an element. A scalar is the element 0.
    pub(super) fn element(&self, key: &Key) -> Option<&str> {
        match self {
            Value::Scalar(value) if *key == Key::Index(0) => Some(value),
            Value::Array(elements) => Some(&elements[elements.binary_search_by(|(known, _)| known.cmp(key)).ok()?].1),
            _ => None,
        }
    }

    pub(super) fn into_elements(self) -> Vec<(Key, String)> {
        match self {
            Value::Unset => Vec::new(),
            Value::Scalar(value) => vec![(Key::Index(0), value)],
            Value::Array(elements) => elements,
        }
    }

    /// Sets or removes an element, which turns the value into an array.
    pub(super) fn set_element(&mut self, key: Key, value: Option<String>) {
        let mut elements = std::mem::take(self).into_elements();
        let index = elements.binary_search_by(|(known, _)| known.cmp(&key));
        let index = index.inspect(|index| drop(elements.remove(*index))).unwrap_or_else(|index| index);
        if let Some(value) = value {
            elements.insert(index, (key, value));
        }
        *self = Value::Array(elements);
    }

    /// Returns the index after the last element.
    pub(super) fn next_index(&self) -> i64 {
        match self {
            Value::Scalar(_) => 1,
            Value::Array(elements) if let Some((Key::Index(last), _)) = elements.last() => last.saturating_add(1),
            _ => 0,
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct Variable {
    pub(super) value: Value,
    pub(super) is_exported: bool,
    pub(super) is_readonly: bool,
    /// Whether assigned values are evaluated as arithmetic expressions.
    pub(super) is_integer: bool,
    pub(super) is_associative: bool,
}

/// The saved state of a variable.
#[derive(Clone)]
pub(super) struct Saved(String, Option<Variable>);

/// All variables of a shell.
#[derive(Clone, Default)]
pub(crate) struct Variables {
    pub(super) all: BTreeMap<String, Variable>,
    /// For each running function, the variables that its `local` declarations shadow.
    shadowed: Vec<Vec<Saved>>,
}

impl Variables {
    pub(super) fn from_environment() -> Variables {
        let mut vars = Variables::default();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy();
            vars.initialize(&name, &super::bytes::decode(value.as_encoded_bytes()));
            vars.export(&name);
        }
        if vars.value("HOME").is_none() {
            vars.initialize("HOME", "/root");
        }
        vars
    }

    /// Returns the value of a scalar, or the element 0 of an array.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.all.get(name)?.value.element(&Key::Index(0))
    }

    /// Returns a variable, after creating it if necessary.
    pub(super) fn entry(&mut self, name: &str) -> &mut Variable {
        self.all.entry(name.to_owned()).or_default()
    }

    /// Like [`Self::entry`], but fails if the variable is read-only.
    pub(super) fn writable(&mut self, name: &str) -> Result<&mut Variable, String> {
        Some(self.entry(name)).filter(|variable| !variable.is_readonly).ok_or_else(|| format!("{name}: is read only"))
    }

    /// Sets a variable that the shell maintains, even if it is read-only.
    pub(super) fn initialize(&mut self, name: &str, value: &str) {
        self.entry(name).value = Value::Scalar(value.to_owned());
    }

    pub(crate) fn set(&mut self, name: &str, value: String) -> Result<(), String> {
        self.writable(name)?.value = Value::Scalar(value);
        Ok(())
    }

    pub(crate) fn unset(&mut self, name: &str) -> Result<(), String> {
        self.writable(name)?;
        self.all.remove(name);
        Ok(())
    }

    pub(crate) fn export(&mut self, name: &str) {
        self.entry(name).is_exported = true;
    }

    /// Returns the environment of a program, sorted by name.
    pub(crate) fn exported(&self) -> impl Iterator<Item = (&str, &str)> {
        self.all.iter().filter_map(|(name, variable)| match &variable.value {
            Value::Scalar(value) if variable.is_exported => Some((name.as_str(), value.as_str())),
            _ => None,
        })
    }

    /// Returns the variables that a new shell inherits.
    pub(super) fn environment(&self) -> Variables {
        let mut vars = Variables::default();
        for (name, value) in self.exported() {
            vars.initialize(name, value);
            vars.export(name);
        }
        vars
    }

    pub(crate) fn clear(&mut self) {
        self.all.clear();
    }

    /// Saves a variable's current state for [`Variables::restore`].
    pub(super) fn save(&self, name: &str) -> Saved {
        Saved(name.to_owned(), self.all.get(name).cloned())
    }

    pub(super) fn restore(&mut self, saved: Vec<Saved>) {
        for Saved(name, variable) in saved.into_iter().rev() {
            match variable {
                Some(variable) => *self.entry(&name) = variable,
                None => drop(self.all.remove(&name)),
            }
        }
    }

    pub(super) fn is_in_function(&self) -> bool {
        !self.shadowed.is_empty()
    }

    pub(super) fn enter_function(&mut self) {
        self.shadowed.push(Vec::new());
    }

    pub(super) fn leave_function(&mut self) {
        let saved = self.shadowed.pop().unwrap_or_default();
        self.restore(saved);
    }

    /// Makes a variable local to the running function, if there is one. A new local is unset.
    pub(super) fn make_local(&mut self, name: &str) -> Result<(), String> {
        let saved = self.save(name);
        if let Some(frame) = self.shadowed.last_mut().filter(|frame| frame.iter().all(|saved| saved.0 != name)) {
            frame.push(saved);
            let variable = self.writable(name)?;
            *variable = Variable { is_exported: variable.is_exported, ..Variable::default() };
        }
        Ok(())
    }
}

pub(super) fn is_name_char(letter: char) -> bool {
    letter == '_' || letter.is_ascii_alphanumeric()
}

/// Returns whether the text is a valid variable name.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with(|first: char| first.is_ascii_digit()) && text.chars().all(is_name_char)
}

/// Splits `NAME[INDEX]` or `NAME`.
pub(super) fn split_subscript(text: &str) -> (&str, Option<&str>) {
    let parts = text.strip_suffix(']').and_then(|text| text.split_once('['));
    parts.map_or((text, None), |(name, index)| (name, Some(index)))
}
