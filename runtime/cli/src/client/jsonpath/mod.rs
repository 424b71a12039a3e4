//! `kubectl`'s JSONPath templates: `{.status.phase}`, `{.items[*].metadata.name}`,
//! `{range .items[*]}{.metadata.name}{"\n"}{end}`.

mod parse;

use std::cmp::Ordering;

use serde_json::Value;

/// A template of literal text and path expressions.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct JsonPath(Vec<Piece>);

#[derive(Clone, Debug, PartialEq)]
enum Piece {
    Text(String),
    Path(Vec<Step>),
    /// Renders the inner template once for each match of the path.
    Range(Vec<Step>, Vec<Piece>),
}

/// One step of a path.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// The matches of all of these paths.
    Union(Vec<Vec<Step>>),
    /// Recursive descent: all fields of this name at any depth, or all values if there is no name.
    Deep(Option<String>),
    /// The items at these indices. A negative index counts from the end.
    Items(Vec<i64>),
    Slice {
        from: Option<i64>,
        to: Option<i64>,
        step: i64,
    },
    All,
    Filter(Filter),
}

/// A predicate on the items of a list.
#[derive(Clone, Debug, PartialEq)]
enum Filter {
    Exists(Vec<Step>),
    Compare(Operand, Operator, Operand),
}

#[derive(Clone, Debug, PartialEq)]
enum Operand {
    Path(Vec<Step>),
    Value(Value),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl JsonPath {
    /// Parses a template. A single path may be written without braces.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        parse::template(text).map(Self)
    }

    /// Returns the matches of the template's first path.
    pub(crate) fn find<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        let path = self.0.iter().find_map(|piece| match piece {
            Piece::Path(path) => Some(path),
            _ => None,
        });
        path.map(|path| walk(path, object)).unwrap_or_default()
    }

    /// Renders the template for `object`.
    pub(crate) fn render(&self, object: &Value) -> String {
        let mut text = String::new();
        render(&self.0, object, &mut text);
        text
    }
}

/// Formats a value for output. Strings are not quoted and null is empty.
pub(crate) fn display_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

fn render(pieces: &[Piece], object: &Value, text: &mut String) {
    for piece in pieces {
        match piece {
            Piece::Text(piece) => text.push_str(piece),
            Piece::Path(path) => {
                let found: Vec<String> = walk(path, object).into_iter().map(display_value).collect();
                text.push_str(&found.join(" "));
            }
            Piece::Range(path, pieces) => walk(path, object).into_iter().for_each(|item| render(pieces, item, text)),
        }
    }
}

fn walk<'a>(path: &[Step], object: &'a Value) -> Vec<&'a Value> {
    path.iter().fold(vec![object], |found, step| found.into_iter().flat_map(|value| step.apply(value)).collect())
}

impl Step {
    fn apply<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let list = || value.as_array().map(Vec::as_slice).unwrap_or_default();
        match self {
            Self::Field(name) => value.get(name).into_iter().collect(),
            Self::Union(paths) => paths.iter().flat_map(|path| walk(path, value)).collect(),
            Self::Deep(name) => {
                let mut found = Vec::new();
                deep(name.as_deref(), value, &mut found);
                found
            }
            Self::Items(indices) => {
                let at = |index: &i64| usize::try_from(resolve_index(*index, list().len())).ok();
                indices.iter().filter_map(|index| at(index).and_then(|index| list().get(index))).collect()
            }
            Self::Slice { from, to, step } => {
                let length = list().len();
                let end = |index: i64| usize::try_from(resolve_index(index, length)).unwrap_or_default().min(length);
                let (from, to) = (end(from.unwrap_or(0)), to.map_or(length, end));
                let step = usize::try_from(*step).unwrap_or(1).max(1);
                list().get(from..to).unwrap_or_default().iter().step_by(step).collect()
            }
            Self::All => match value {
                Value::Array(items) => items.iter().collect(),
                Value::Object(fields) => fields.values().collect(),
                _ => Vec::new(),
            },
            Self::Filter(filter) => list().iter().filter(|item| filter.matches(item)).collect(),
        }
    }
}

/// Converts a possibly negative index to an offset from the start.
fn resolve_index(index: i64, length: usize) -> i64 {
    if index < 0 { index + i64::try_from(length).unwrap_or(i64::MAX) } else { index }
}

fn deep<'a>(name: Option<&str>, value: &'a Value, found: &mut Vec<&'a Value>) {
    match name {
        None => found.push(value),
        Some(name) => found.extend(value.get(name)),
    }
    match value {
        Value::Array(items) => items.iter().for_each(|item| deep(name, item, found)),
        Value::Object(fields) => fields.values().for_each(|field| deep(name, field, found)),
        _ => {}
    }
}

impl Filter {
    fn matches(&self, item: &Value) -> bool {
        match self {
            Self::Exists(path) => !walk(path, item).is_empty(),
            Self::Compare(left, operator, right) => match (left.evaluate(item), right.evaluate(item)) {
                (Some(left), Some(right)) => operator.holds(left, right),
                _ => false,
            },
        }
    }
}

impl Operand {
    fn evaluate<'a>(&'a self, item: &'a Value) -> Option<&'a Value> {
        match self {
            Self::Path(path) => walk(path, item).first().copied(),
            Self::Value(value) => Some(value),
        }
    }
}

impl Operator {
    fn holds(self, left: &Value, right: &Value) -> bool {
        let order = match (left.as_f64(), right.as_f64()) {
            (Some(left), Some(right)) => left.partial_cmp(&right),
            _ if left == right => Some(Ordering::Equal),
            _ => left.as_str().zip(right.as_str()).map(|(left, right)| left.cmp(right)),
        };
        match self {
            Self::Equal => order == Some(Ordering::Equal),
            Self::NotEqual => order != Some(Ordering::Equal),
            Self::Less => order == Some(Ordering::Less),
            Self::LessOrEqual => matches!(order, Some(Ordering::Less | Ordering::Equal)),
            Self::Greater => order == Some(Ordering::Greater),
            Self::GreaterOrEqual => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn templates_render() {
        let object = json!({
            "kind": "List",
            "items": [
                {"metadata": {"name": "a", "labels": {"app.kubernetes.io/name": "x"}}, "n": 1, "conditions": [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}]},
                {"metadata": {"name": "b"}, "n": 2, "conditions": []},
                {"metadata": {"name": "c"}, "n": 3.5},
            ],
        });
        for (template, expected) in [
            ("{.kind}", "List"),
            ("kind", "List"),
            (".kind", "List"),
            ("{$.kind}!", "List!"),
            ("{.items[*].metadata.name}", "a b c"),
            ("{.items[0].metadata.name}{\"\\t\"}{.items[-1:].n}", "a\t3.5"),
            ("{.items[0:3:2].n}", "1 3.5"),
            ("{.items[0,2].metadata.name}", "a c"),
            ("{range .items[*]}{.metadata.name}={.n}{'\\n'}{end}end", "a=1\nb=2\nc=3.5\nend"),
            (r"{.items[0].metadata.labels.app\.kubernetes\.io/name}", "x"),
            (r"{.items[0].metadata.labels['app\.kubernetes\.io/name']}", "x"),
            ("{.items[*]['metadata.name', 'n']}", "a 1 b 2 c 3.5"),
            ("{.items[0].conditions[?(@.type==\"Ready\")].status}", "True"),
            ("{.items[?(@.n>=2)].metadata.name}", "b c"),
            ("{.items[?(@.metadata.labels)].metadata.name}", "a"),
            ("{.items[?(@.metadata.name != 'b')].n}", "1 3.5"),
            ("{..name}", "a b c"),
            ("{.items[1].metadata}", "{\"name\":\"b\"}"),
            ("{.missing.at.all}", ""),
            ("{.items[7].n}", ""),
        ] {
            let path = JsonPath::parse(template).unwrap_or_else(|error| panic!("{template}: {error}"));
            assert_eq!(path.render(&object), expected, "{template}");
        }
    }

    #[test]
    fn malformed_templates_are_rejected() {
        for template in ["{.a", "{.a[}", "{.a[?(@.b==)]}", "{range .a}", "{end}", "{.a[x]}", "{'a}", "{.a[1}", "{.a b}"]
        {
            assert!(JsonPath::parse(template).is_err(), "{template}");
        }
    }
}
