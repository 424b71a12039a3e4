//! Schemaless parsing of a manifest, for clients that send objects of any kind to a server.

use serde_json::Value as Json;

use crate::problem::Problem;
use crate::schema::all_kinds;
use crate::tree::{Entry, Node, Value};
use crate::yaml::{self, Parsed};

/// An object as written in a manifest.
#[derive(Clone, Debug)]
pub struct Written {
    /// 1-based index of the document in the file.
    pub index: usize,
    /// 1-based line on which the object starts.
    pub line: usize,
    /// The object's content. For a duplicate key, the last value wins.
    pub json: Json,
    /// Path of the object within its document: empty, or for example `items[3]` in a list.
    pub(crate) prefix: String,
    pub(crate) node: Node,
}

impl Written {
    /// Creates a problem located at one of the object's fields.
    pub fn problem(&self, file: &str, field: &str, message: String) -> Problem {
        let path = match (self.prefix.as_str(), field) {
            ("", field) => field.into(),
            (prefix, "") => prefix.into(),
            (prefix, field) => format!("{prefix}.{field}"),
        };
        Problem { file: file.into(), document: self.index, line: Some(self.node.line_of(field)), path, message }
    }
}

/// Parses all objects of a manifest: YAML documents, JSON, or a list of objects.
///
/// # Errors
/// Returns errors if the text cannot be parsed or contains anything other than objects with an `apiVersion` and a
/// `kind`.
pub fn written(text: &str, file: &str) -> Result<Vec<Written>, Vec<Problem>> {
    let (objects, errors) = collect(yaml::parse_manifest(text), file);
    if errors.is_empty() { Ok(objects) } else { Err(errors) }
}

/// Like [`written`], but returns the objects even if there are errors.
pub(crate) fn collect(parsed: Parsed, file: &str) -> (Vec<Written>, Vec<Problem>) {
    let syntax_error = parsed.error_in(file);
    let mut collector = Collector { file, objects: Vec::new(), errors: Vec::new() };
    for (index, node) in parsed.documents {
        collector.document(index, node, String::new());
    }
    collector.errors.extend(syntax_error);
    (collector.objects, collector.errors)
}

struct Collector<'a> {
    file: &'a str,
    objects: Vec<Written>,
    errors: Vec<Problem>,
}

impl Collector<'_> {
    fn document(&mut self, index: usize, node: Node, prefix: String) {
        let mut error = |line: usize, path: String, message: String| {
            self.errors.push(Problem { file: self.file.into(), document: index, line: Some(line), path, message });
        };
        if !matches!(node.value, Value::Map(_)) {
            let message =
                format!("expected an object with apiVersion and kind, found {}", crate::strict::describe(&node));
            return error(node.line, prefix, message);
        }
        let known = all_kinds().find(|known| Some(known.kind) == node.text("kind"));
        for (field, example) in [("apiVersion", known.map_or("v1", |known| known.api_version)), ("kind", "Pod")] {
            if node.text(field).unwrap_or_default().is_empty() {
                return error(
                    node.line,
                    prefix,
                    format!("the object has no {field}; write one, as in `{field}: {example}`"),
                );
            }
        }
        // Also accept typed lists such as `PodList`, which servers return.
        let is_list = node.text("kind").is_some_and(|kind| kind.ends_with("List"));
        match node.entry("items").map(|entry| &entry.value.value) {
            Some(Value::List(items)) if is_list => {
                for (position, item) in items.iter().enumerate() {
                    let at = format!("items[{position}]");
                    let at = if prefix.is_empty() { at } else { format!("{prefix}.{at}") };
                    self.document(index, with_type_of_list(item, &node), at);
                }
            }
            Some(Value::Null) if is_list => {}
            _ if node.text("kind") == Some("List") => {
                error(node.line, prefix, "a List needs `items`, a list of objects".into());
            }
            _ => self.objects.push(Written { index, line: node.line, json: node.to_json(), prefix, node }),
        }
    }
}

/// Returns an item of a list. In a typed list such as `PodList`, the items may omit `apiVersion` and `kind`.
fn with_type_of_list(item: &Node, list: &Node) -> Node {
    let mut item = item.clone();
    let kind = list.text("kind").and_then(|kind| kind.strip_suffix("List")).unwrap_or_default();
    if let (Value::Map(entries), false) = (&mut item.value, kind.is_empty()) {
        for (key, text) in [("apiVersion", list.text("apiVersion").unwrap_or_default()), ("kind", kind)] {
            if entries.iter().all(|entry| entry.key != key) {
                let value = Node { line: item.line, value: Value::Str(text.into()) };
                entries.push(Entry { key: key.into(), line: item.line, value });
            }
        }
    }
    item
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_any_kind_with_line_numbers() {
        let text = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: x/v2\n  kind: Thing\n  spec:\n    a: [1, 2]\n---\n---\napiVersion: v1\nkind: ConfigMap\n";
        let objects = written(text, "f").expect("two objects");
        let [thing, map] = objects.as_slice() else { panic!("{objects:?}") };
        let problem = thing.problem("f", "spec.a[1]", "no".into());
        assert_eq!((problem.line, problem.path.as_str(), problem.document), (Some(7), "items[0].spec.a[1]", 1));
        assert_eq!(thing.json["spec"]["a"][1], 2);
        assert_eq!((map.line, map.json["kind"].as_str()), (10, Some("ConfigMap")));
    }

    #[test]
    fn non_objects_are_rejected() {
        for (text, expected) in [
            ("- 1\n", "expected an object"),
            ("apiVersion: v1\n", "no kind"),
            ("kind: Pod\n", "no apiVersion"),
            ("kind: {", "not YAML"),
        ] {
            let errors = written(text, "f").expect_err(text);
            assert!(errors[0].message.contains(expected), "{text:?}: {errors:?}");
        }
    }
}
