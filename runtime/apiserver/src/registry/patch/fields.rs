//! Field sets, as stored in `managedFields`.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::{Map, Value};

use super::lists::Lists;
use crate::resource::ListMerge;

/// One element of a field path. It is displayed in `fieldsV1` notation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// A field of an object.
    Field(String),
    /// A list item, identified by the name of its merge key and the key's value as JSON.
    Item(String, String),
    /// A member of a set, identified by its JSON.
    Member(String),
}

pub(crate) type Path = Vec<Step>;

/// A set of field paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSet(pub(crate) BTreeSet<Path>);

/// Identity and server-managed metadata fields, which no manager owns.
const UNOWNED_FIELDS: [&str; 12] = [
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
    "managedFields",
    "apiVersion",
    "kind",
];

impl FieldSet {
    /// Collects all ownable fields of an object.
    pub(crate) fn from_object(object: &Value, lists: Lists) -> Self {
        let mut set = Self::default();
        for (key, value) in object.as_object().into_iter().flatten() {
            match key.as_str() {
                "apiVersion" | "kind" => {}
                "metadata" => {
                    for (field, value) in value.as_object().into_iter().flatten() {
                        if !UNOWNED_FIELDS.contains(&field.as_str()) {
                            set.add(value, &mut vec![Step::Field(key.clone()), Step::Field(field.clone())], lists);
                        }
                    }
                }
                _ => set.add(value, &mut vec![Step::Field(key.clone())], lists),
            }
        }
        set
    }

    fn add(&mut self, value: &Value, path: &mut Path, lists: Lists) {
        match (value, lists.rule_of(path)) {
            (Value::Null, _) => {}
            (Value::Object(fields), _) if !fields.is_empty() => {
                for (key, value) in fields {
                    path.push(Step::Field(key.clone()));
                    self.add(value, path, lists);
                    path.pop();
                }
            }
            (Value::Array(items), Some(rule)) => {
                for item in items {
                    path.push(step_to(item, rule));
                    self.0.insert(path.clone());
                    if item.is_object() {
                        self.add(item, path, lists);
                    }
                    path.pop();
                }
            }
            _ => {
                self.0.insert(path.clone());
            }
        }
    }

    /// Parses `fieldsV1`.
    pub(crate) fn read(fields: &Value) -> Self {
        let mut set = Self::default();
        set.read_children(fields, &mut Vec::new());
        set
    }

    fn read_children(&mut self, fields: &Value, path: &mut Path) {
        let children = fields.as_object().filter(|fields| !fields.is_empty());
        let Some(children) = children else {
            if !path.is_empty() {
                self.0.insert(path.clone());
            }
            return;
        };
        for (key, fields) in children {
            if key == "." {
                self.0.insert(path.clone());
            } else if let Some(step) = Step::read(key) {
                path.push(step);
                self.read_children(fields, path);
                path.pop();
            }
        }
    }

    /// Serializes the set as `fieldsV1`.
    pub(crate) fn to_json(&self) -> Value {
        let mut root = Map::new();
        for path in &self.0 {
            write(path, &mut root);
        }
        Value::Object(root)
    }
}

impl Step {
    fn read(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        match kind {
            "f" => Some(Self::Field(rest.into())),
            "v" => Some(Self::Member(rest.into())),
            "k" => {
                let key: Map<String, Value> = serde_json::from_str(rest).ok()?;
                let (name, value) = key.into_iter().next()?;
                Some(Self::Item(name, value.to_string()))
            }
            _ => None,
        }
    }

    /// Returns the index of the item that this step identifies.
    pub(crate) fn index_in(&self, items: &[Value]) -> Option<usize> {
        items.iter().position(|item| match self {
            Self::Field(_) => false,
            Self::Item(name, value) => to_json(&item[name]) == *value,
            Self::Member(value) => to_json(item) == *value,
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, "f:{name}"),
            Self::Item(name, value) => write!(f, "k:{{{}:{value}}}", Value::from(name.as_str())),
            Self::Member(value) => write!(f, "v:{value}"),
        }
    }
}

fn write(path: &[Step], fields: &mut Map<String, Value>) {
    let Some((step, rest)) = path.split_first() else { return };
    let children = fields.entry(step.to_string()).or_insert_with(|| Value::Object(Map::new()));
    let Value::Object(children) = children else { return };
    if rest.is_empty() && matches!(step, Step::Item(..)) {
        children.insert(".".into(), Value::Object(Map::new()));
    }
    write(rest, children);
}

/// Formats a path for messages, as in `.spec.containers[name="main"].image`.
pub(crate) fn display_path(path: &[Step]) -> String {
    let step = |step: &Step| match step {
        Step::Field(name) => format!(".{name}"),
        Step::Item(name, value) => format!("[{name}={value}]"),
        Step::Member(value) => format!("[={value}]"),
    };
    path.iter().map(step).collect()
}

/// Returns the value at a path.
pub(crate) fn value_at<'a>(object: &'a Value, path: &[Step]) -> Option<&'a Value> {
    path.iter().try_fold(object, |value, step| match step {
        Step::Field(name) => value.get(name),
        step => value.as_array().and_then(|items| items.get(step.index_in(items)?)),
    })
}

/// Removes the value at a path.
pub(crate) fn remove_at(object: &mut Value, path: &[Step]) {
    let Some((last, parents)) = path.split_last() else { return };
    let parent = parents.iter().try_fold(object, |value, step| match step {
        Step::Field(name) => value.get_mut(name),
        step => {
            let items = value.as_array_mut()?;
            let place = step.index_in(items)?;
            items.get_mut(place)
        }
    });
    match (parent, last) {
        (Some(Value::Object(fields)), Step::Field(name)) => {
            fields.remove(name);
        }
        (Some(Value::Array(items)), step) => {
            if let Some(place) = step.index_in(items) {
                items.remove(place);
            }
        }
        _ => {}
    }
}

/// Returns the JSON text by which a value is identified.
fn to_json(value: &Value) -> String {
    value.to_string()
}

fn step_to(item: &Value, rule: ListMerge) -> Step {
    match rule {
        ListMerge::Set => Step::Member(to_json(item)),
        ListMerge::ByKey(name) | ListMerge::ByKeyRetaining(name) => Step::Item(name.into(), to_json(&item[name])),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resources::PODS;

    #[test]
    fn field_set_round_trips() {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "a", "labels": {"app": "a"}, "finalizers": ["x/y"]},
            "spec": {"containers": [{"name": "c", "args": ["1"]}], "tolerations": [{"key": "k"}]},
        });
        let set = FieldSet::from_object(&pod, Lists(PODS.lists));
        let expected = json!({
            "f:metadata": {"f:labels": {"f:app": {}}, "f:finalizers": {"v:\"x/y\"": {}}},
            "f:spec": {
                "f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:name": {}, "f:args": {}}},
                "f:tolerations": {},
            },
        });
        assert_eq!(set.to_json(), expected);
        assert_eq!(FieldSet::read(&expected), set);
        let image = set.0.iter().find(|path| display_path(path).ends_with("args")).expect("the path exists");
        assert_eq!(display_path(image), ".spec.containers[name=\"c\"].args");
        assert_eq!(value_at(&pod, image), Some(&json!(["1"])));
    }

    #[test]
    fn malformed_fields_are_ignored() {
        for fields in [json!(null), json!(5), json!({"x": {}}), json!({"k:{": {}}), json!({"k:{}": {}})] {
            assert_eq!(FieldSet::read(&fields), FieldSet::default(), "{fields}");
        }
    }
}
