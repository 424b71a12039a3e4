//! Strict decoding of one object against the schema. Detects unknown fields, wrong types, and fields that
//! have no effect in Husk.
//!
//! The walk continues after an error, so that one run reports all errors. It produces JSON that the typed objects can
//! deserialize.

use serde_json::Value as Json;

use crate::schema::{Field, Object, Runner, Support, Type};
use crate::suggest;
use crate::tree::{Entry, Node, Value};

/// Prefix of the message for an unsupported field. The reason follows it.
pub(crate) const NOT_SUPPORTED: &str = "it is not supported: ";

/// Number of errors after which unknown fields get no spelling suggestion, which is expensive to compute.
const MAX_SUGGESTIONS: usize = 100;

/// An error or a warning with its location.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) line: usize,
    pub(crate) path: String,
    pub(crate) kind: FindingKind,
    pub(crate) message: String,
}

/// Category of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FindingKind {
    /// An unknown field.
    Unknown,
    /// A field that is not supported and cannot safely be ignored.
    Unsupported,
    /// Any other error or warning.
    Other,
}

/// Errors and warnings collected by the walk.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) errors: Vec<Finding>,
    pub(crate) warnings: Vec<Finding>,
    /// Whether a type error left the JSON incomplete.
    pub(crate) has_type_errors: bool,
}

/// Checks an object against its schema and converts it to JSON.
pub(crate) fn read(node: &Node, object: &Object, runner: Runner, path: &str, findings: &mut Findings) -> Json {
    Walk { findings, runner, quiet: false }.object(node, object, path)
}

/// Returns whether `name` matches one of the patterns. A pattern that starts with `*` matches as a substring.
fn is_one_of(patterns: &[&str], name: &str) -> bool {
    patterns.iter().any(|known| known.strip_prefix('*').map_or(*known == name, |part| name.contains(part)))
}

struct Walk<'a> {
    findings: &'a mut Findings,
    runner: Runner,
    /// Set inside a field that was already reported, to suppress reports about its children.
    quiet: bool,
}

impl Walk<'_> {
    fn object(&mut self, node: &Node, object: &Object, path: &str) -> Json {
        let entries = match &node.value {
            Value::Map(entries) => entries,
            Value::Null => return Json::Object(serde_json::Map::new()),
            _ => return self.wrong_type(node, path, "an object"),
        };
        let mut json = serde_json::Map::new();
        for entry in entries {
            let path = joined(path, &entry.key);
            match object.field(&entry.key) {
                Some(field) => {
                    let value = self.field(entry, field, &path);
                    if !value.is_null() {
                        json.insert(entry.key.clone(), value);
                    }
                }
                None if object.name == "ContainerRestartRule" && entry.key == "onExit" => {
                    self.on_exit(entry, object, &path, &mut json);
                }
                None => self.report_unknown_field(entry, object, path),
            }
        }
        Json::Object(json)
    }

    fn field(&mut self, entry: &Entry, field: &Field, path: &str) -> Json {
        let was_quiet = self.quiet;
        if !was_quiet && is_significant(&entry.value, field.except) {
            self.quiet = self.report_support(field.support, entry.line, path);
        }
        match (field.only, &entry.value.value) {
            (Some((patterns, others)), Value::Map(entries)) if !self.quiet => {
                for other in entries.iter().filter(|other| !is_one_of(patterns, &other.key)) {
                    self.report_support(others, other.line, &format!("{path}[{}]", other.key));
                }
            }
            (Some((patterns, others)), Value::Str(text)) if !self.quiet && !is_one_of(patterns, text) => {
                self.report_support(others, entry.line, path);
            }
            _ => {}
        }
        let json = self.value(&entry.value, &field.ty, path);
        self.quiet = was_quiet;
        json
    }

    /// Reports a field that is not supported. Returns whether anything was reported.
    fn report_support(&mut self, support: Support, line: usize, path: &str) -> bool {
        match support {
            Support::Honoured | Support::Partial(_) => return false,
            Support::WarnedStandalone(_) if self.runner == Runner::Agent => return false,
            Support::Warned(what) | Support::Conditional(what) | Support::WarnedStandalone(what) => {
                self.warning(line, path, format!("it has no effect: {what}"))
            }
            Support::Rejected(what) => {
                self.push_error(line, path, FindingKind::Unsupported, format!("{NOT_SUPPORTED}{what}"));
            }
        }
        true
    }

    /// Accepts `onExit.exitCodes`, the draft form of a restart rule's condition.
    fn on_exit(&mut self, entry: &Entry, object: &Object, path: &str, json: &mut serde_json::Map<String, Json>) {
        self.warning(entry.line, path, "this form is from a draft API; write `exitCodes` without `onExit`".into());
        let (Some(field), Some(codes)) = (object.field("exitCodes"), entry.value.entry("exitCodes")) else {
            return self.error(entry.line, path, "it needs `exitCodes` with `operator` and `values`".into());
        };
        for other in map_entries(&entry.value).iter().filter(|other| other.key != "exitCodes") {
            let message = "unknown field; only `exitCodes` is allowed here".into();
            self.push_error(other.line, &joined(path, &other.key), FindingKind::Unknown, message);
        }
        let value = self.value(&codes.value, &field.ty, &joined(path, "exitCodes"));
        if json.insert("exitCodes".into(), value).is_some() {
            self.error(entry.line, path, "the rule already has `exitCodes`; remove `onExit`".into());
        }
    }

    fn value(&mut self, node: &Node, ty: &Type, path: &str) -> Json {
        match (ty, &node.value) {
            (Type::Object(object), Value::Map(_)) => self.object(node, object, path),
            (_, Value::Null) => Json::Null,
            (Type::List(item), Value::List(items)) => {
                let item = |(index, node): (usize, &Node)| {
                    let json = self.value(node, item, &format!("{path}[{index}]"));
                    // As in Go, a null list item becomes the zero value of its type.
                    if node.value == Value::Null { zero(item) } else { json }
                };
                items.iter().enumerate().map(item).collect()
            }
            (Type::Map(item), Value::Map(entries)) => {
                let mut json = serde_json::Map::new();
                for entry in entries {
                    let value = self.value(&entry.value, item, &format!("{path}[{}]", entry.key));
                    let value = if entry.value.value == Value::Null { zero(item) } else { value };
                    json.insert(entry.key.clone(), value);
                }
                Json::Object(json)
            }
            (Type::Any, _) => node.to_json(),
            (Type::Bool, Value::Bool(value)) => (*value).into(),
            (Type::Str | Type::Time, Value::Str(text)) => text.as_str().into(),
            (Type::Quantity, Value::Str(text)) => self.quantity(node, text, path),
            (Type::Quantity, Value::Int(value)) => value.to_string().into(),
            (Type::Quantity, Value::Float(value)) => value.to_string().into(),
            (Type::IntOrString, Value::Str(text)) => text.as_str().into(),
            (Type::Int64, Value::Int(value)) => (*value).into(),
            (Type::Int32 | Type::IntOrString, Value::Int(value)) if i32::try_from(*value).is_ok() => (*value).into(),
            // Go also accepts 1.0 and 1e3 as integers.
            (Type::Int32 | Type::Int64, Value::Float(value))
                if value.fract() == 0.0 && value.abs() < 2_147_483_648.0 =>
            {
                #[expect(clippy::cast_possible_truncation, reason = "its range was just checked")]
                let value = *value as i64;
                value.into()
            }
            _ => self.wrong_type(node, path, ty.noun()),
        }
    }

    fn quantity(&mut self, node: &Node, text: &str, path: &str) -> Json {
        // Upstream also accepts surrounding whitespace.
        if crate::amount::parse(text.trim()).is_some() {
            return text.trim().into();
        }
        let message =
            format!("{} is not a quantity; write a number with a unit, as in `100m`, `64Mi` or `1.5`", node.describe());
        self.findings.has_type_errors = true;
        self.error(node.line, path, message);
        Json::Null
    }

    fn wrong_type(&mut self, node: &Node, path: &str, expected: &str) -> Json {
        self.findings.has_type_errors = true;
        let remedy = match node.value {
            Value::Bool(_) | Value::Int(_) | Value::Float(_) if expected == "a string" => "; put it in quotes",
            Value::Map(_) if expected == "a string" => "; put a string that contains a colon in quotes",
            Value::Str(_) if expected == "a list" => "; write it as [item, …] or with a dash before each item",
            Value::Str(ref text) if expected.starts_with("an integer") && text.trim().parse::<i64>().is_ok() => {
                "; remove the quotes"
            }
            _ => "",
        };
        self.error(node.line, path, format!("expected {expected}, found {}{remedy}", node.describe()));
        Json::Null
    }

    fn report_unknown_field(&mut self, entry: &Entry, object: &Object, path: String) {
        let known = || object.fields.iter().map(|field| field.name);
        let suggestion = (self.findings.errors.len() < MAX_SUGGESTIONS).then(|| suggest::nearest(&entry.key, known()));
        let message = match suggestion.flatten() {
            Some(name) => format!("unknown field; did you mean `{name}`?"),
            None if object.fields.len() <= 12 => {
                format!("unknown field; {} has {}", object.name, known().collect::<Vec<_>>().join(", "))
            }
            None => format!("unknown field of {}; remove it or move it to the right object", object.name),
        };
        self.push_error(entry.line, &path, FindingKind::Unknown, message);
    }

    fn error(&mut self, line: usize, path: &str, message: String) {
        self.push_error(line, path, FindingKind::Other, message);
    }

    fn push_error(&mut self, line: usize, path: &str, what: FindingKind, message: String) {
        self.findings.errors.push(Finding { line, path: path.into(), kind: what, message });
    }

    fn warning(&mut self, line: usize, path: &str, message: String) {
        self.findings.warnings.push(Finding { line, path: path.into(), kind: FindingKind::Other, message });
    }
}

/// Returns `parent.field`.
fn joined(parent: &str, field: &str) -> String {
    if parent.is_empty() { field.into() } else { format!("{parent}.{field}") }
}

fn map_entries(node: &Node) -> &[Entry] {
    match &node.value {
        Value::Map(entries) => entries,
        _ => &[],
    }
}

/// Returns whether a value requests any behaviour: it is not empty, false or one of the exempt values.
fn is_significant(node: &Node, exempt: &[&str]) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) => false,
        Value::Bool(true) => !exempt.contains(&"true"),
        Value::Int(value) => !exempt.contains(&value.to_string().as_str()),
        Value::Float(_) => true,
        Value::Str(text) => !text.is_empty() && !exempt.contains(&text.as_str()),
        Value::List(items) => !items.is_empty(),
        // An empty map is significant for volumes: `emptyDir: {}`.
        Value::Map(_) => true,
    }
}

/// Returns Go's zero value for a type.
fn zero(ty: &Type) -> Json {
    match ty {
        Type::Bool => false.into(),
        Type::Int32 | Type::Int64 | Type::IntOrString => 0.into(),
        Type::Str | Type::Time => "".into(),
        Type::Quantity => "0".into(),
        Type::Any => Json::Null,
        Type::List(_) => Json::Array(Vec::new()),
        Type::Map(_) | Type::Object(_) => Json::Object(serde_json::Map::new()),
    }
}
