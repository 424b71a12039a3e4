//! The warnings that kube-apiserver returns for valid objects, with its wording.
//!
//! The checks read JSON, so that one copy of the code serves all kinds. They accept any value.

mod kinds;
mod placement;
mod pod;
mod ports;
mod volumes;

use std::fmt;

use serde_json::Value;

use crate::json::{items, text};
use crate::{amount, keys, mistakes};

/// Maximum number of warnings about one object.
const MAX_WARNINGS: usize = 100;
/// Maximum number of a pod's ports, or of a volume's files, that are compared pairwise.
const MAX_COMPARED: usize = 256;
/// Maximum number of characters of a value that a warning quotes.
const MAX_QUOTED: usize = 253;

/// Returns the warnings about a create, or about an update of `old`. The object must have its defaults.
pub fn for_write(object: &Value, old: Option<&Value>) -> Vec<String> {
    let mut texts = check(object, old).texts;
    let ownerless = keys::ownerless_trial(object).filter(|_| old.is_none());
    let ignored = mistakes::find(object).into_iter().chain(keys::trial_warning(object, old)).chain(ownerless);
    texts.extend(ignored.map(|it| format!("{}: {}", it.field, it.message)));
    texts
}

/// Returns upstream's warnings, each with its path. Most objects have none, so the first pass builds no paths.
pub(crate) fn check(value: &Value, old: Option<&Value>) -> Warnings {
    let trial = kinds::check(Field { path: None, value }, old);
    if trial.texts.is_empty() { trial } else { kinds::check(Field { path: Some(String::new()), value }, old) }
}

/// A part of an object and its path. The value is null if the object lacks the part.
struct Field<'a> {
    path: Option<String>,
    value: &'a Value,
}

impl<'a> Field<'a> {
    fn path(&self) -> &str {
        self.path.as_deref().unwrap_or_default()
    }

    fn child(&self, suffix: fmt::Arguments<'_>, value: &'a Value) -> Self {
        Self { path: self.path.as_ref().map(|path| format!("{path}{suffix}")), value }
    }

    /// Returns the field at a relative path, such as `resources.limits`.
    fn get(&self, path: &str) -> Self {
        let separator = if self.path().is_empty() { "" } else { "." };
        let value = path.split('.').fold(self.value, |value, name| &value[name]);
        self.child(format_args!("{separator}{path}"), value)
    }

    /// Returns an entry of a map.
    fn entry(&self, key: &str) -> Self {
        self.child(format_args!("[{key}]"), &self.value[key])
    }

    /// Returns the items of the list at a relative path.
    fn list(&self, path: &str) -> Vec<Self> {
        let list = self.get(path);
        items(list.value).iter().enumerate().map(|(index, item)| list.child(format_args!("[{index}]"), item)).collect()
    }

    /// Returns the string in a field of this object, or `""`.
    fn text(&self, name: &str) -> &'a str {
        text(&self.value[name])
    }

    /// Returns the integer in a field of this object, or 0.
    fn number(&self, name: &str) -> i64 {
        self.value[name].as_i64().unwrap_or(0)
    }

    /// Returns whether the field at a relative path is set.
    fn has(&self, path: &str) -> bool {
        !self.get(path).value.is_null()
    }
}

/// The warnings about one object.
#[derive(Default)]
pub(crate) struct Warnings {
    pub(crate) texts: Vec<String>,
    /// The path of the field that each text is about.
    pub(crate) fields: Vec<String>,
}

impl Warnings {
    /// Adds a warning of the form `path: message`.
    fn add(&mut self, field: &Field<'_>, message: fmt::Arguments<'_>) {
        self.add_text(field, format_args!("{}: {message}", field.path()));
    }

    /// Adds a warning whose text does not start with the path.
    fn add_text(&mut self, field: &Field<'_>, text: fmt::Arguments<'_>) {
        if self.texts.len() < MAX_WARNINGS {
            self.texts.push(fmt::format(text));
            self.fields.push(field.path().into());
        }
    }

    /// Adds a warning if the field is set.
    fn deprecated(&mut self, field: &Field<'_>, message: &str) {
        if !field.value.is_null() {
            self.add(field, format_args!("{message}"));
        }
    }

    /// Adds a warning if a quantity is not a whole number, as with `16m` in place of `16Mi`.
    fn fractional_bytes(&mut self, field: &Field<'_>) {
        let parsed = match field.value {
            Value::Number(number) => amount::parse(&number.to_string()),
            other => other.as_str().and_then(amount::parse),
        };

        if let Some(bytes) = parsed.map(|bytes| bytes.in_milli()).filter(|bytes| bytes.nanos() % 1_000_000_000 != 0) {
            self.add(field, format_args!("fractional byte value \"{bytes}\" is invalid, must be an integer"));
        }
    }
}

/// Displays the start of a string in quotes.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.0.char_indices().nth(MAX_QUOTED).map_or(self.0.len(), |(index, _)| index);
        write!(f, "{:?}", &self.0[..end])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn number_and_size_are_limited() {
        let source = json!({"name": "é".repeat(100_000), "items": vec![json!({"path": "a"}); 10_000]});
        let pod = json!({"kind": "Pod", "metadata": {"name": "a"}, "spec": {"volumes": [{"configMap": source}]}});

        let warnings = for_write(&pod, None);
        assert_eq!(warnings.len(), MAX_WARNINGS);
        assert!(warnings.iter().all(|warning| warning.len() < 1000));
    }

    #[test]
    fn pod_level_resources_are_checked() {
        let spec = json!({"resources": {"limits": {"memory": "16m", "cpu": "16m"}}});
        assert_eq!(
            for_write(&json!({"kind": "Pod", "metadata": {"name": "a"}, "spec": spec}), None),
            ["spec.resources.limits[memory]: fractional byte value \"16m\" is invalid, must be an integer"]
        );
    }
}
