//! Field sets, as stored in `managedFields`.

use std::collections::BTreeMap;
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

/// A set of field paths, as a tree. Each operation visits a node once, however many paths share it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSet {
    /// Whether the path to this node is in the set.
    is_member: bool,
    /// The non-empty subtrees, sorted by their distinct steps.
    children: Vec<(Step, FieldSet)>,
}

/// The values at one path in two objects.
type Pair<'a> = [Option<&'a Value>; 2];

/// Maximum number of characters of one step in a message.
const MAX_DISPLAYED_STEP: usize = 320;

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
    /// Builds a node from children in any order. Children with the same step are united.
    fn new(is_member: bool, mut unsorted: Vec<(Step, Self)>) -> Self {
        unsorted.retain(|(_, child)| !child.is_empty());
        unsorted.sort_by(|a, b| a.0.cmp(&b.0));
        for same in unsorted.chunk_by_mut(|a, b| a.0 == b.0).filter(|same| same.len() > 1) {
            same[0].1 = Self::union(same.iter_mut().map(|(_, child)| std::mem::take(child)).collect());
        }
        unsorted.retain(|(_, child)| !child.is_empty());
        Self { is_member, children: unsorted }
    }

    /// Collects all ownable fields of an object.
    pub(crate) fn from_object(object: &Value, lists: Lists) -> Self {
        Self { is_member: false, ..Self::from_value(object, &mut Vec::new(), lists) }
    }

    /// Collects the fields of the value at `path`, in which `*` stands for a list item.
    fn from_value<'a>(value: &'a Value, path: &mut Vec<&'a str>, lists: Lists) -> Self {
        let rule = value.is_array().then(|| lists.rule(path)).flatten();
        let mut children = Vec::new();
        match (value, rule, path.as_slice()) {
            (Value::Null, ..) | (.., ["apiVersion" | "kind"]) => {}
            (.., ["metadata", field]) if UNOWNED_FIELDS.contains(field) => {}
            (Value::Object(fields), ..) if !fields.is_empty() => {
                for (key, value) in fields {
                    path.push(key);
                    children.push((Step::Field(key.clone()), Self::from_value(value, path, lists)));
                    path.pop();
                }
            }
            (Value::Array(items), Some(rule), _) => {
                path.push("*");
                for item in items {
                    children
                        .push((step_to(item, rule), Self { is_member: true, ..Self::from_value(item, path, lists) }));
                }
                path.pop();
            }
            (.., ["metadata"]) => {}
            _ => return Self { is_member: true, children },
        }
        Self::new(false, children)
    }

    /// Parses `fieldsV1`.
    pub(crate) fn read(fields: &Value) -> Self {
        Self { is_member: false, ..Self::read_node(fields) }
    }

    fn read_node(fields: &Value) -> Self {
        let fields = fields.as_object();
        let children =
            fields.into_iter().flatten().filter_map(|(key, child)| Some((Step::read(key)?, Self::read_node(child))));
        Self::new(fields.is_none_or(|fields| fields.is_empty() || fields.contains_key(".")), children.collect())
    }

    /// Serializes the set as `fieldsV1`.
    pub(crate) fn to_json(&self) -> Value {
        let mut fields = Map::new();
        for (step, child) in &self.children {
            let mut json = child.to_json();
            if child.is_member && matches!(step, Step::Item(..)) {
                json["."] = Map::new().into();
            }
            fields.insert(step.to_string(), json);
        }
        fields.into()
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    /// Returns the number of paths.
    pub(crate) fn len(&self) -> usize {
        usize::from(self.is_member) + self.children.iter().map(|(_, child)| child.len()).sum::<usize>()
    }

    fn child(&self, step: &Step) -> Option<&Self> {
        self.children.binary_search_by(|(other, _)| other.cmp(step)).ok().map(|index| &self.children[index].1)
    }

    /// Returns the paths that are in any of the sets.
    pub(crate) fn union(sets: Vec<Self>) -> Self {
        let is_member = sets.iter().any(|set| set.is_member);
        Self::new(is_member, sets.into_iter().flat_map(|set| set.children).collect())
    }

    /// Removes the paths that are also in `other`, and returns them.
    pub(crate) fn extract(&mut self, other: &Self) -> Self {
        let is_member = other.is_member && std::mem::take(&mut self.is_member);
        let mut extracted = Vec::new();
        self.children.retain_mut(|(step, child)| {
            extracted.extend(other.child(step).map(|other| (step.clone(), child.extract(other))));
            !child.is_empty()
        });
        Self::new(is_member, extracted)
    }

    /// Returns the paths whose values differ in two objects. A list item is not a value: only its fields can differ.
    pub(crate) fn differing(&self, a: &Value, b: &Value) -> Self {
        self.select([Some(a), Some(b)], |step, [a, b]| !matches!(step, Step::Item(..)) && a != b)
    }

    /// Returns the paths that have no value in an object.
    pub(crate) fn missing_in(&self, object: &Value) -> Self {
        self.select([Some(object), None], |_, [value, _]| value.is_none())
    }

    /// Returns the paths below this node whose last step and values satisfy a predicate.
    fn select(&self, values: Pair<'_>, predicate: fn(&Step, Pair<'_>) -> bool) -> Self {
        let items = values.map(|value| self.items_by_step(value));
        let mut children = Vec::new();
        for (step, child) in &self.children {
            let below = [0, 1].map(|side| match step {
                Step::Field(name) => values[side]?.get(name),
                _ => items[side].get(step).copied(),
            });
            let selected =
                Self { is_member: child.is_member && predicate(step, below), ..child.select(below, predicate) };
            if !selected.is_empty() {
                children.push((step.clone(), selected));
            }
        }
        Self { is_member: false, children }
    }

    /// Indexes the list at this node. Of several items with one key, the first counts.
    fn items_by_step<'a>(&self, list: Option<&'a Value>) -> BTreeMap<Step, &'a Value> {
        let mut index = BTreeMap::new();
        for item in list.and_then(Value::as_array).into_iter().flatten() {
            let Some(step) = self.identify(item) else { break };
            index.entry(step).or_insert(item);
        }
        index
    }

    /// Returns the step to an item of the list at this node. All items of a list have the same merge key.
    fn identify(&self, item: &Value) -> Option<Step> {
        match &self.children.last()?.0 {
            Step::Field(_) => None,
            Step::Item(name, _) => Some(Step::Item(name.clone(), item[name].to_string())),
            Step::Member(_) => Some(Step::Member(item.to_string())),
        }
    }

    /// Removes the values at these paths from an object, unless `kept` has the path or one below it.
    pub(crate) fn remove_from(&self, object: &mut Value, kept: &Self) {
        self.remove_children(object, Some(kept), None);
    }

    /// `last` is the step to `value`.
    fn remove_children(&self, value: &mut Value, kept: Option<&Self>, last: Option<&Step>) {
        let remains = |step: Step, value: &mut Value| {
            let Some(child) = self.child(&step) else { return true };
            let kept = kept.and_then(|kept| kept.child(&step));
            let is_merge_key = matches!((last, &step), (Some(Step::Item(key, _)), Step::Field(name)) if key == name);
            if child.is_member && kept.is_none() && !is_merge_key {
                return false;
            }
            child.remove_children(value, kept, Some(&step));
            true
        };
        match value {
            Value::Object(fields) => fields.retain(|name, value| remains(Step::Field(name.clone()), value)),
            Value::Array(items) => items.retain_mut(|item| self.identify(item).is_none_or(|step| remains(step, item))),
            _ => {}
        }
    }

    /// Formats the first `limit` paths for messages, as in `.spec.containers[name="main"].image`.
    pub(crate) fn display(&self, limit: usize) -> Vec<String> {
        let mut paths = Vec::from_iter((self.is_member && limit > 0).then(String::new));
        for (step, child) in &self.children {
            if paths.len() == limit {
                break;
            }
            paths.extend(child.display(limit - paths.len()).iter().map(|rest| match step {
                Step::Field(name) => format!(".{name:.MAX_DISPLAYED_STEP$}{rest}"),
                Step::Item(name, value) => format!("[{name}={value:.MAX_DISPLAYED_STEP$}]{rest}"),
                Step::Member(value) => format!("[={value:.MAX_DISPLAYED_STEP$}]{rest}"),
            }));
        }
        paths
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

fn step_to(item: &Value, rule: ListMerge) -> Step {
    match rule {
        ListMerge::Set => Step::Member(item.to_string()),
        ListMerge::ByKey(name) | ListMerge::ByKeyRetaining(name) => Step::Item(name.into(), item[name].to_string()),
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

        let mut changed = pod.clone();
        changed["spec"]["containers"][0]["args"] = json!(["2"]);
        assert_eq!(set.differing(&pod, &changed).display(9), [".spec.containers[name=\"c\"].args"]);
    }

    #[test]
    fn malformed_fields_are_ignored() {
        for fields in [json!(null), json!(5), json!({"x": {}}), json!({"k:{": {}}), json!({"k:{}": {}})] {
            assert_eq!(FieldSet::read(&fields), FieldSet::default(), "{fields}");
        }
    }
}
