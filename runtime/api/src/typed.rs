//! A single deserializer from JSON to all typed objects, with path tracking.
//!
//! The Kubernetes types are numerous and large, and their `Deserialize` code is monomorphized for every deserializer.
//! To limit code size this is the only one, and it reports error paths and unknown fields itself instead of relying on
//! wrapper deserializers.

mod normalize;
mod variant;

use std::any::type_name;
use std::cell::RefCell;
use std::fmt::{self, Display};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, Expected, MapAccess, SeqAccess, Unexpected, Visitor};
use serde_json::{Number, Value};

pub use self::normalize::normalize;
use crate::json::ZERO_TIME;
use crate::scalar::{self, Dialect};
use crate::tree;

/// Maximum memory for the list items of an incoming object. The three bytes `{},` can decode to several kilobytes.
const MAX_ITEM_BYTES: usize = 32 << 20;
/// The field that the type [`Condition`] requires, although a Go client may leave it unset.
const TRANSITION_TIME: &str = "lastTransitionTime";

/// A deserialization error and its field path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// Field path, as in `spec.containers[0].name`. Empty for the root object.
    pub path: String,
    /// Description of the error.
    pub message: String,
}

impl Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for DecodeError {}

/// Deserializes a typed object, ignoring unknown fields.
///
/// # Errors
/// Returns an error if a value has the wrong type or a required field is missing.
pub fn from_json<'de, T: Deserialize<'de>>(json: &'de Value) -> Result<T, DecodeError> {
    read(json, Context::default()).map(|(object, _)| object)
}

/// Deserializes a typed object and also returns the paths of unknown fields.
///
/// # Errors
/// Same as [`from_json`]. Also returns an error if the items of all lists would take more than 32 MiB of memory.
pub fn from_json_and_unknown<'de, T: Deserialize<'de>>(json: &'de Value) -> Result<(T, Vec<String>), DecodeError> {
    read(json, Context { item_budget: Some(MAX_ITEM_BYTES), ..Context::default() })
}

/// Deserializes the typed object. On failure, returns the path of the offending field and a message.
///
/// This is a second check after the schema walk. Any field that the typed objects reject or skip is an error, so that a
/// field accepted by the schema cannot be lost silently.
pub(crate) fn typed<'de, T: Deserialize<'de>>(json: &'de Value) -> Result<T, (String, String)> {
    match from_json_and_unknown(json) {
        Ok((object, unknown)) => match unknown.into_iter().next() {
            None => Ok(object),
            Some(path) => Err((path, "unknown field; remove it".into())),
        },
        Err(DecodeError { path, message }) => Err((path, message)),
    }
}

/// Changes a Kubernetes object through its JSON form, which `edit` must leave well-formed.
pub(crate) fn edit_as_json<T: serde::Serialize + de::DeserializeOwned, R>(
    object: &mut T,
    edit: impl FnOnce(&mut Value) -> R,
) -> R {
    let mut json = serde_json::to_value(&*object).unwrap_or_default();
    let result = edit(&mut json);
    if let Ok(edited) = from_json(&json) {
        *object = edited;
    }
    result
}

/// Like [`from_json`], but accepts a number for a string, as in `cpu: 1`, a word such as `yes` for a boolean, and null
/// for an empty list or map. In [`Dialect::Untyped`], it also accepts a string for a number.
pub(crate) fn from_json_loosely<'de, T: Deserialize<'de>>(
    json: &'de Value,
    dialect: Dialect,
) -> Result<T, DecodeError> {
    let context = Context { is_loose: true, is_untyped: dialect == Dialect::Untyped, ..Context::default() };
    read(json, context).map(|(object, _)| object)
}

fn read<'de, T: Deserialize<'de>>(json: &'de Value, context: Context) -> Result<(T, Vec<String>), DecodeError> {
    let context = RefCell::new(context);
    let result = T::deserialize(&ValueDeserializer { json, path: ValuePath::Object, context: &context });
    context.into_inner().finish(result)
}

/// Options and collected results of one deserialization.
#[derive(Default)]
struct Context {
    /// Whether the conversions of [`from_json_loosely`] apply.
    is_loose: bool,
    /// Whether the JSON was parsed in [`Dialect::Untyped`].
    is_untyped: bool,
    /// Innermost path at which an error occurred.
    error_path: Option<String>,
    /// Paths of unknown fields.
    unknown: Vec<String>,
    /// Remaining memory for list items in bytes, if it is limited.
    item_budget: Option<usize>,
}

impl Context {
    fn finish<T>(self, result: Result<T, ErrorMessage>) -> Result<(T, Vec<String>), DecodeError> {
        match result {
            Ok(object) => Ok((object, self.unknown)),
            Err(ErrorMessage(message)) => {
                Err(DecodeError { path: self.error_path.unwrap_or_default(), message: *message })
            }
        }
    }
}

/// Path of a value, as a linked list of segments.
#[derive(Clone, Copy)]
pub(crate) enum ValuePath<'p> {
    Object,
    Field(&'p ValuePath<'p>, &'p str),
    Item(&'p ValuePath<'p>, usize),
    Key(&'p ValuePath<'p>, &'p str),
}

impl Display for ValuePath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object => Ok(()),
            Self::Field(Self::Object, name) => f.write_str(name),
            Self::Field(outer, name) => write!(f, "{outer}.{name}"),
            Self::Item(outer, index) => write!(f, "{outer}[{index}]"),
            Self::Key(outer, key) => write!(f, "{outer}[{key}]"),
        }
    }
}

/// A deserializer for one value and its path.
#[derive(Clone, Copy)]
struct ValueDeserializer<'de, 'p> {
    json: &'de Value,
    path: ValuePath<'p>,
    context: &'p RefCell<Context>,
}

impl<'de> ValueDeserializer<'de, '_> {
    /// Deserializes the value with `seed` and records the path on failure.
    fn deserialize_with<S: DeserializeSeed<'de>>(&self, seed: S) -> Result<S::Value, ErrorMessage> {
        seed.deserialize(self).inspect_err(|_| self.record_error_path())
    }

    #[inline(never)]
    fn type_error(&self, expected: &dyn Expected) -> ErrorMessage {
        let found = match self.json {
            Value::Null => Unexpected::Unit,
            Value::Bool(value) => Unexpected::Bool(*value),
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
            Value::Number(number) => {
                let whole = number.as_u64().map(Unexpected::Unsigned).or(number.as_i64().map(Unexpected::Signed));
                whole.unwrap_or(Unexpected::Float(number.as_f64().unwrap_or(f64::NAN)))
            }
        };
        de::Error::invalid_type(found, expected)
    }

    /// Returns whether the value is null and may stand for an empty list or map.
    fn is_loose_null(&self) -> bool {
        self.is_zero() || (self.json.is_null() && self.context.borrow().is_loose)
    }

    /// Returns whether the value is a null in a Kubernetes object, which Go decodes as the zero value of its type.
    #[inline(never)]
    fn is_zero(&self) -> bool {
        self.json.is_null() && !matches!(self.path, ValuePath::Object) && !self.context.borrow().is_loose
    }

    /// Returns the canonical base64 of a value that Go decodes as bytes: base64 with line breaks, or a list of numbers.
    #[inline(never)]
    fn base64(&self) -> Option<String> {
        let bytes: Vec<u8> = match self.json {
            Value::String(text) => scalar::GO_BASE64.decode(text.replace(['\r', '\n'], "")).ok()?,
            Value::Array(items) => items.iter().map(|item| item.as_u64()?.try_into().ok()).collect::<Option<_>>()?,
            _ => return None,
        };
        Some(BASE64_STANDARD.encode(bytes))
    }

    /// Returns the text of a quantity. As in Go, it may be null or have surrounding whitespace.
    #[inline(never)]
    fn quantity(&self) -> Option<&'de str> {
        if self.is_zero() { Some("0") } else { self.json.as_str().map(str::trim) }
    }

    #[inline(never)]
    fn boolean(&self) -> Option<bool> {
        match self.json {
            Value::String(word) if self.context.borrow().is_loose => {
                match scalar::plain(&word.trim().to_ascii_lowercase()) {
                    tree::Value::Bool(value) => Some(value),
                    _ => None,
                }
            }
            json => json.as_bool(),
        }
    }

    /// Returns the number that the value is or may stand for.
    #[inline(never)]
    fn number(&self) -> Option<Number> {
        let context = self.context.borrow();
        let value = match self.json {
            Value::Number(number) if context.is_loose && number.is_f64() => tree::Value::Float(number.as_f64()?),
            Value::Number(number) => return Some(number.clone()),
            Value::String(text) if context.is_untyped => match text.parse::<u64>() {
                // The YAML rules would round such a large integer.
                Ok(large) if i64::try_from(large).is_err() => return Some(large.into()),
                _ => scalar::plain(text.trim()),
            },
            _ => return None,
        };
        match value {
            tree::Value::Int(value) => Some(value.into()),
            tree::Value::Float(value) => match scalar::number(value) {
                tree::Value::Int(whole) => Some(whole.into()),
                _ => Number::from_f64(value),
            },
            _ => None,
        }
    }

    /// Returns the value without the tag that an untyped map may have.
    fn untagged(&self) -> &'de Value {
        let only = self.json.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
        match only {
            Some((key, content)) if self.context.borrow().is_untyped && key.starts_with('!') => content,
            _ => self.json,
        }
    }

    #[inline(never)]
    fn items(&self) -> Option<&'de [Value]> {
        if self.is_loose_null() { Some(&[]) } else { self.json.as_array().map(Vec::as_slice) }
    }

    #[inline(never)]
    fn record_error_path(&self) {
        self.context.borrow_mut().error_path.get_or_insert_with(|| self.path.to_string());
    }
}

impl<'de> Deserializer<'de> for &ValueDeserializer<'de, '_> {
    type Error = ErrorMessage;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        if let Some(number) = self.number() {
            return match (number.as_u64(), number.as_i64()) {
                (Some(value), _) => visitor.visit_u64(value),
                (None, Some(value)) => visitor.visit_i64(value),
                (None, None) => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            };
        }
        match self.json {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
            Value::Number(_) => Err(self.type_error(&visitor)),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        match self.json {
            Value::Number(number) if self.context.borrow().is_loose => visitor.visit_string(number.to_string()),
            _ => self.deserialize_str(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        // The visitor of `ByteString` decodes strictly, and its type is the only sign that the value is bytes.
        if type_name::<V::Value>() == type_name::<ByteString>() {
            match self.base64() {
                Some(text) => return visitor.visit_str(&text),
                // The visitor's own message would name a character of the value.
                None if self.json.is_string() => return Err(de::Error::custom("the value is not valid base64")),
                None => {}
            }
        }
        if type_name::<V::Value>() == type_name::<Timestamp>()
            && matches!((self.path, self.json), (ValuePath::Field(_, TRANSITION_TIME), Value::Null))
        {
            return visitor.visit_borrowed_str(ZERO_TIME);
        }
        match self.json {
            Value::String(text) => visitor.visit_borrowed_str(text),
            _ if self.is_zero() => visitor.visit_borrowed_str(""),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        self.deserialize_i64(visitor)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        if self.is_zero() { visitor.visit_i64(0) } else { self.deserialize_any(visitor) }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        let Some(value) = self.boolean() else { return Err(self.type_error(&visitor)) };
        visitor.visit_bool(value)
    }

    // These three do not forward to `deserialize_any`, which would be instantiated with all its cases for each type.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        let Some(items) = self.items() else { return Err(self.type_error(&visitor)) };
        visitor.visit_seq(&mut Items { items, next: 0, parent: self })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        let Some(fields) = &mut Fields::new(self) else { return Err(self.type_error(&visitor)) };
        if type_name::<V::Value>() == type_name::<Condition>() {
            fields.lacks_time = self.json.get(TRANSITION_TIME).is_none();
        }
        visitor.visit_map(fields)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, ErrorMessage> {
        self.deserialize_map(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        match self.json {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ErrorMessage> {
        if name == "Quantity"
            && let Some(text) = self.quantity()
        {
            return visitor.visit_str(text);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ErrorMessage> {
        self.context.borrow_mut().unknown.push(self.path.to_string());
        visitor.visit_unit()
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ErrorMessage> {
        let Some(variant) = variant::Variant::new(self) else { return Err(self.type_error(&visitor)) };
        visitor.visit_enum(variant)
    }

    serde::forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct
        identifier
    }
}

struct Items<'de, 'p> {
    items: &'de [Value],
    next: usize,
    parent: &'p ValueDeserializer<'de, 'p>,
}

impl<'de> Items<'de, '_> {
    /// Returns the next item, and charges the size of its type to the budget.
    #[inline(never)]
    fn advance(&mut self, size: usize) -> Result<Option<&'de Value>, ErrorMessage> {
        let Some(item) = self.items.get(self.next) else { return Ok(None) };
        self.next += 1;

        if let Some(budget) = &mut self.parent.context.borrow_mut().item_budget {
            *budget = budget.checked_sub(size).ok_or_else(|| {
                let limit = MAX_ITEM_BYTES >> 20;
                ErrorMessage(format!("the object's lists need more than {limit} MiB of memory; shorten them").into())
            })?;
        }
        Ok(Some(item))
    }
}

impl<'de> SeqAccess<'de> for Items<'de, '_> {
    type Error = ErrorMessage;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ErrorMessage> {
        let Some(item) = self.advance(size_of::<S::Value>())? else { return Ok(None) };
        ValueDeserializer {
            json: item,
            path: ValuePath::Item(&self.parent.path, self.next - 1),
            context: self.parent.context,
        }
        .deserialize_with(seed)
        .map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len() - self.next)
    }
}

struct Fields<'de, 'p> {
    fields: Option<serde_json::map::Iter<'de>>,
    parent_path: &'p ValuePath<'p>,
    /// Value of the most recent key.
    value: ValueDeserializer<'de, 'p>,
    /// Whether a null is still to be supplied for [`TRANSITION_TIME`].
    lacks_time: bool,
}

impl<'de: 'p, 'p> Fields<'de, 'p> {
    #[inline(never)]
    fn new(object: &'p ValueDeserializer<'de, 'p>) -> Option<Self> {
        let fields = if object.is_loose_null() { None } else { Some(object.untagged().as_object()?.iter()) };
        Some(Self { fields, parent_path: &object.path, value: *object, lacks_time: false })
    }

    #[inline(never)]
    fn advance(&mut self) -> Option<&'de str> {
        let (key, value) = match self.fields.as_mut().and_then(Iterator::next) {
            Some((key, value)) => (key.as_str(), value),
            None if std::mem::take(&mut self.lacks_time) => (TRANSITION_TIME, &Value::Null),
            None => return None,
        };
        (self.value.json, self.value.path) = (value, ValuePath::Field(self.parent_path, key));
        Some(key)
    }
}

impl<'de: 'p, 'p> MapAccess<'de> for Fields<'de, 'p> {
    type Error = ErrorMessage;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, ErrorMessage> {
        let Some(key) = self.advance() else { return Ok(None) };
        seed.deserialize(de::value::BorrowedStrDeserializer::new(key))
            .map(Some)
            .inspect_err(|_| self.value.record_error_path())
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, ErrorMessage> {
        self.value.deserialize_with(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.fields.as_ref().map(ExactSizeIterator::len)
    }
}

/// A deserialization error message. The path is recorded separately.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[expect(clippy::box_collection, reason = "keeps the error pointer-sized at thousands of return sites")]
struct ErrorMessage(Box<String>);

impl de::Error for ErrorMessage {
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string().into())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("invalid type: {}, expected {expected}", type_of(found)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("invalid value: {}, expected {expected}", type_of(found)))
    }

    fn unknown_variant(_: &str, expected: &'static [&'static str]) -> Self {
        Self::custom(format_args!("unknown variant, expected one of `{}`", expected.join("`, `")))
    }
}

/// Returns the name of a value's type. Serde's own text quotes the value, which may be a password.
fn type_of(found: Unexpected<'_>) -> &'static str {
    match found {
        Unexpected::Unit => "null",
        Unexpected::Bool(_) => "boolean",
        Unexpected::Unsigned(_) | Unexpected::Signed(_) => "integer",
        Unexpected::Float(_) => "floating point",
        Unexpected::Seq => "sequence",
        Unexpected::Map => "map",
        _ => "string",
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
    use serde_json::json;

    use super::*;

    #[test]
    fn result_matches_serde_json() {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "labels": {"a": "b"}, "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"containers": [{"name": "app", "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "1"}},
                "livenessProbe": {"httpGet": {"port": "http"}, "periodSeconds": 3}}],
                "nodeName": null, "terminationGracePeriodSeconds": -1},
        });
        let expected: Pod = serde_json::from_value(pod.clone()).expect("a pod");
        assert_eq!(from_json_and_unknown(&pod), Ok((expected, Vec::new())));
        let secret = json!({"kind": "Secret", "apiVersion": "v1", "data": {"key": "aGVsbG8="}});
        let expected: Secret = serde_json::from_value(secret.clone()).expect("a secret");
        assert_eq!(from_json(&secret), Ok(expected));
    }

    #[test]
    fn error_reports_field_path() {
        let of = |spec: Value| {
            let json = json!({"spec": spec});
            from_json::<Pod>(&json).expect_err("an error").to_string()
        };
        assert_eq!(
            of(json!({"containers": [{"name": "a"}, {"name": 3}]})),
            "spec.containers[1].name: invalid type: integer, expected a string"
        );
        assert_eq!(of(json!({"containers": {}})), "spec.containers: invalid type: map, expected a sequence");
        assert_eq!(
            of(json!({"containers": [{"name": "a", "ports": [{"containerPort": 99999999999_i64}]}]})),
            "spec.containers[0].ports[0].containerPort: invalid value: integer, expected i32"
        );
        let array = json!([]);
        let error = from_json::<ConfigMap>(&array).expect_err("an error");
        assert_eq!(error.path, "");
    }

    #[test]
    fn unknown_fields_are_reported() {
        let json = json!({"spec": {"containers": [{"name": "a", "imag": "x"}], "nod": {"a": 1}}, "extra": null});
        let (_, mut unknown) = from_json_and_unknown::<Pod>(&json).expect("a pod");
        unknown.sort();
        assert_eq!(unknown, ["extra", "spec.containers[0].imag", "spec.nod"]);
    }

    #[test]
    fn null_is_the_zero_value() {
        let pod = |text: Value, number: Value, object: Value, quantity: Value| {
            from_json::<Pod>(&json!({
                "metadata": {"annotations": {"a": text}, "finalizers": [text]},
                "spec": {"overhead": {"cpu": quantity}, "tolerations": [object],
                    "securityContext": {"supplementalGroups": [number]}},
            }))
        };
        let zeros = pod(json!(""), json!(0), json!({}), json!(" 0 ")).expect("a pod");
        assert_eq!(pod(Value::Null, Value::Null, Value::Null, Value::Null), Ok(zeros));
        assert!(from_json::<Pod>(&Value::Null).is_err());
    }

    #[test]
    fn bytes_are_decoded_as_in_go() {
        let decode =
            |value: &Value| Some(from_json::<Secret>(&json!({"data": {"k": value}})).ok()?.data?["k"].0.clone());
        for value in [json!("aG\r\nk=\n"), json!("aGl="), json!([104, 105])] {
            assert_eq!(decode(&value), Some(b"hi".into()), "{value}");
        }
        for value in [json!("aGk"), json!("aG k="), json!("a-k="), json!([256])] {
            assert_eq!(decode(&value), None, "{value}");
        }
    }
}
