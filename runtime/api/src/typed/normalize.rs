//! Decoding by the schema, with the result of a round trip through the object's type in k8s-openapi.
//!
//! One function serves all kinds, so the binary needs no serde code for the kinds that it reads only through views.

use std::cell::RefCell;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::de::{Error as _, Unexpected};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Context, DecodeError, ErrorMessage, Fields, Items, MAX_ITEM_BYTES, ValueDeserializer, ValuePath};
use crate::schema::{Container, Item, Struct, Usage};

type Decoded = Result<Value, ErrorMessage>;

/// Returns an object with known and required fields and without nulls, and the paths of its unknown fields.
///
/// # Errors
/// Same as [`from_json_and_unknown`](super::from_json_and_unknown).
pub fn normalize(schema: Struct, json: &Value) -> Result<(Value, Vec<String>), DecodeError> {
    let context = RefCell::new(Context { item_budget: Some(MAX_ITEM_BYTES), ..Context::default() });
    let result = object(schema, &ValueDeserializer { json, path: ValuePath::Object, context: &context });
    context.into_inner().finish(result)
}

fn object(schema: Struct, input: &ValueDeserializer<'_, '_>) -> Decoded {
    let mut fields = Fields::new(input).ok_or_else(|| input.type_error(&schema.name()))?;
    let api_version = schema.api_version();
    let mut output = Map::new();

    while let Some(key) = fields.advance() {
        let child = &fields.value;
        match (schema.served_field(key), key, api_version) {
            (_, "apiVersion", Some(version)) => expect_text(version, child)?,
            (_, "kind", Some(_)) => expect_text(schema.name(), child)?,
            (None, ..) => input.context.borrow_mut().unknown.push(child.path.to_string()),
            _ if child.json.is_null() => {}
            (Some(field), ..) => drop(output.insert(key.into(), value(field.rule().container, field.item, child)?)),
        }
    }

    if let Some(version) = api_version {
        output.insert("apiVersion".into(), version.into());
        output.insert("kind".into(), schema.name().into());
    }
    for field in schema.fields().iter().filter(|field| field.usage == Usage::Required) {
        let name = field.name();
        if output.contains_key(name) {
            continue;
        }

        // The deserializer reads a null as the zero value of most types.
        let null = ValueDeserializer { json: &Value::Null, path: ValuePath::Field(&input.path, name), ..*input };
        let zero = match (field.rule().container, field.item) {
            (Container::None, Item::Bool) => false.into(),
            (Container::None, Item::IntOrString) => 0.into(),
            (Container::None, Item::Quantity) => "".into(),
            (Container::None, Item::MicroTime) => return Err(ErrorMessage::missing_field(name)),
            (container, item) => value(container, item, &null)?,
        };
        output.insert(name.into(), zero);
    }
    Ok(Value::Object(output))
}

fn expect_text(expected: &str, input: &ValueDeserializer<'_, '_>) -> Result<(), ErrorMessage> {
    let text = String::deserialize(input).inspect_err(|_| input.record_error_path())?;
    if text == expected { Ok(()) } else { Err(ErrorMessage::invalid_value(Unexpected::Str(&text), &expected)) }
}

fn value(container: Container, item: Item, input: &ValueDeserializer<'_, '_>) -> Decoded {
    let result = match (container, item) {
        (Container::Map | Container::AtomicMap, _) => map(item, input),
        (Container::AtomicList | Container::Set | Container::Keyed(_), _) => list(item, input),
        // k8s-openapi treats a struct without fields as free-form JSON.
        (_, Item::Struct(schema)) if schema.fields().is_empty() => Value::deserialize(input),
        (_, Item::Struct(schema)) => object(schema, input),
        (_, Item::Strings) => list(Item::String, input),
        (_, Item::String) => String::deserialize(input).map(Value::String),
        (_, Item::Bytes) => scalar::<ByteString>(input),
        (_, Item::Bool) => scalar::<bool>(input),
        (_, Item::Int32) => scalar::<i32>(input),
        (_, Item::Int64) => scalar::<i64>(input),
        (_, Item::Time) => scalar::<Time>(input),
        (_, Item::MicroTime) => scalar::<MicroTime>(input),
        (_, Item::Quantity) => scalar::<Quantity>(input),
        (_, Item::IntOrString) => scalar::<IntOrString>(input),
        (_, Item::Raw) => Value::deserialize(input),
    };
    result.inspect_err(|_| input.record_error_path())
}

fn scalar<'de, T: Deserialize<'de> + Serialize>(input: &ValueDeserializer<'de, '_>) -> Decoded {
    serde_json::to_value(T::deserialize(input)?).map_err(ErrorMessage::custom)
}

fn map(item: Item, input: &ValueDeserializer<'_, '_>) -> Decoded {
    let mut entries = Fields::new(input).ok_or_else(|| input.type_error(&"a map"))?;
    let mut output = Map::new();
    while let Some(key) = entries.advance() {
        output.insert(key.into(), value(Container::None, item, &entries.value)?);
    }
    Ok(Value::Object(output))
}

fn list(item: Item, input: &ValueDeserializer<'_, '_>) -> Decoded {
    let items = input.items().ok_or_else(|| input.type_error(&"a sequence"))?;
    let item_bytes = match item {
        // Validation decodes these to types that hold many other structs inline.
        Item::Struct(Struct::CONTAINER | Struct::EPHEMERAL_CONTAINER) => size_of::<k8s::Container>(),
        Item::Struct(Struct::VOLUME) => size_of::<k8s::Volume>(),
        Item::Struct(Struct::CONTAINER_STATUS) => size_of::<k8s::ContainerStatus>(),
        Item::Struct(schema) => schema.fields().len() * size_of::<Value>(),
        _ => size_of::<Value>(),
    };
    let mut output = Vec::with_capacity(items.len());

    let mut items = Items { items, next: 0, parent: input };
    while let Some(json) = items.advance(item_bytes)? {
        let child = ValueDeserializer { json, path: ValuePath::Item(&input.path, output.len()), ..*input };
        output.push(value(Container::None, item, &child)?);
    }
    Ok(Value::Array(output))
}
