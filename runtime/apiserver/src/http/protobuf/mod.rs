//! Decoding of protobuf request bodies. Typed Go clients send protobuf and do not fall back to JSON.
//!
//! The schema converts a body to the JSON that the same client would have sent, without the `null` values.

pub(crate) mod responses;
#[cfg(test)]
mod tests;
mod well_known;
mod wire;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use husk_api::schema::{Container, Field, Item, Presence, Struct, Tag};
use serde_json::{Map, Value};

use self::wire::{Reader, Wire};
use crate::size::Extent;

/// Prefix of every Kubernetes protobuf body.
const MAGIC: &[u8] = b"k8s\0";
/// Maximum nesting depth of messages.
const MAX_DEPTH: usize = 32;
/// Maximum number of values in a body. A value of two bytes can occupy hundreds of bytes once it is decoded.
const MAX_VALUES: usize = 1 << 17;

/// An error in decoding a body.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The kind is not in the schema.
    #[error("{0} cannot be decoded from protobuf; send JSON")]
    UnknownKind(String),
    /// The body is not a valid protobuf object.
    #[error("the body is not a valid Kubernetes protobuf object")]
    Malformed,
    /// The body exceeds [`MAX_DEPTH`] or [`MAX_VALUES`].
    #[error("the protobuf object has more than {MAX_VALUES} values or {MAX_DEPTH} levels; send a smaller object")]
    TooLarge,
}

/// Decodes an object to JSON.
pub(crate) fn object(bytes: &[u8]) -> Result<Value, Error> {
    let (version, kind, encoded) = open_envelope(bytes)?;
    Decoder::default().object(version, kind, encoded)
}

/// Returns the API version, the kind and the encoded object of a `runtime.Unknown`.
fn open_envelope(bytes: &[u8]) -> Result<(&str, &str, &[u8]), Error> {
    let envelope = bytes.strip_prefix(MAGIC).ok_or(Error::Malformed)?;
    let type_meta = wire::bytes_field(envelope, 1)?;
    Ok((wire::text_field(type_meta, 1)?, wire::text_field(type_meta, 2)?, wire::bytes_field(envelope, 2)?))
}

#[derive(Default)]
struct Decoder {
    depth: usize,
    /// Number of values decoded so far.
    values: usize,
    /// Whether a field that the schema lacks had a value other than zero.
    has_skipped: bool,
}

impl Decoder {
    fn object(&mut self, version: &str, kind: &str, encoded: &[u8]) -> Result<Value, Error> {
        // `DeleteOptions` exists in every group.
        let message = Struct::from_kind(if kind == "DeleteOptions" { "v1" } else { version }, kind);
        // The read-only metrics have no field numbers.
        let message = message.filter(|message| message.fields().iter().any(|field| field.tag.number != 0));
        let message = message.ok_or_else(|| Error::UnknownKind(format!("{kind} of {version}")))?;

        let mut object = Map::new();
        self.message(encoded, message, 0, &mut object)?;
        object.insert("apiVersion".into(), version.into());
        object.insert("kind".into(), kind.into());
        Ok(Value::Object(object))
    }

    /// Decodes the fields of a message into `object`. As upstream, unknown field numbers are skipped.
    ///
    /// `parent` is the number of the embedded message that `bytes` hold, or 0.
    fn message(
        &mut self,
        bytes: &[u8],
        message: Struct,
        parent: u8,
        object: &mut Map<String, Value>,
    ) -> Result<(), Error> {
        self.depth += 1;
        let mut reader = Reader(bytes);
        while let Some((number, wire)) = reader.field()? {
            let Ok(number @ 1..) = u8::try_from(number) else { continue };
            if let Some(field) = message.fields().iter().find(|field| field.tag == Tag { parent, number }) {
                self.field(field, wire, object)?;
            } else if parent == 0 && message.fields().iter().any(|field| field.tag.parent == number) {
                self.count_value()?;
                let Wire::Bytes(embedded) = wire else { return Err(Error::Malformed) };
                self.message(embedded, message, number, object)?;
            } else {
                self.has_skipped |= !matches!(wire, Wire::Number(0) | Wire::Bytes([]));
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(&mut self, field: &Field, wire: Wire<'_>, object: &mut Map<String, Value>) -> Result<(), Error> {
        self.count_value()?;
        match (field.rule().container, field.item, wire) {
            (Container::None, Item::Struct(message), Wire::Bytes(bytes)) => {
                // A message that occurs twice is merged.
                self.message(bytes, message, 0, child_object(object, field.name())?)?;
            }
            (Container::None, item, wire) => {
                let value = self.value(item, wire)?;
                let is_zero = value == "" || value == 0 || value == false;
                if value.is_null() || (is_zero && field.presence == Presence::NonZero) {
                    object.remove(field.name());
                } else {
                    object.insert(field.name().into(), value);
                }
            }
            // A map entry is a message with the key in field 1 and the value in field 2.
            (Container::Map | Container::AtomicMap, item, Wire::Bytes(entry)) => {
                let absent = if matches!(item, Item::Bool | Item::Int32 | Item::Int64) {
                    Wire::Number(0)
                } else {
                    Wire::Bytes(&[])
                };
                let value = self.value(item, wire::last_field(entry, 2)?.unwrap_or(absent))?;
                child_object(object, field.name())?.insert(wire::text_field(entry, 1)?.into(), value);
            }
            (Container::Map | Container::AtomicMap, _, Wire::Number(_)) => return Err(Error::Malformed),
            (_, Item::Int32 | Item::Int64, Wire::Bytes(packed)) => {
                let mut reader = Reader(packed);
                while !reader.0.is_empty() {
                    self.field(field, Wire::Number(reader.varint()?), object)?;
                }
            }
            (_, item, wire) => {
                let list = object.entry(field.name()).or_insert_with(|| Value::Array(Vec::new()));
                list.as_array_mut().ok_or(Error::Malformed)?.push(self.value(item, wire)?);
            }
        }
        Ok(())
    }

    fn value(&mut self, item: Item, wire: Wire<'_>) -> Result<Value, Error> {
        Ok(match (item, wire) {
            (Item::Bool, Wire::Number(number)) => (number != 0).into(),
            (Item::Int32 | Item::Int64, Wire::Number(number)) => number.cast_signed().into(),
            (Item::String, Wire::Bytes(bytes)) => wire::text(bytes)?.into(),
            (Item::Bytes, Wire::Bytes(bytes)) => STANDARD.encode(bytes).into(),
            (Item::Time, Wire::Bytes(bytes)) => well_known::time(bytes, 0)?,
            (Item::MicroTime, Wire::Bytes(bytes)) => well_known::time(bytes, 6)?,
            (Item::Quantity, Wire::Bytes(bytes)) => well_known::quantity(bytes)?,
            (Item::IntOrString, Wire::Bytes(bytes)) => well_known::int_or_string(bytes)?,
            (Item::Raw, Wire::Bytes(bytes)) => {
                let json = well_known::json(bytes)?;
                self.values += Extent::measure(&json).values - 1;
                self.count_value()?;
                json
            }
            (Item::Strings, Wire::Bytes(bytes)) => {
                let (mut reader, mut items) = (Reader(bytes), Vec::new());
                while let Some((number, wire)) = reader.field()? {
                    if number == 1 {
                        self.count_value()?;
                        items.push(self.value(Item::String, wire)?);
                    }
                }
                Value::Array(items)
            }
            (Item::Struct(message), Wire::Bytes(bytes)) => {
                let mut object = Map::new();
                self.message(bytes, message, 0, &mut object)?;
                Value::Object(object)
            }
            _ => return Err(Error::Malformed),
        })
    }

    fn count_value(&mut self) -> Result<(), Error> {
        self.values += 1;
        if self.values > MAX_VALUES || self.depth > MAX_DEPTH { Err(Error::TooLarge) } else { Ok(()) }
    }
}

/// Returns the object in a field, and creates it if it is absent.
fn child_object<'a>(object: &'a mut Map<String, Value>, name: &str) -> Result<&'a mut Map<String, Value>, Error> {
    object.entry(name).or_insert_with(|| Value::Object(Map::new())).as_object_mut().ok_or(Error::Malformed)
}
