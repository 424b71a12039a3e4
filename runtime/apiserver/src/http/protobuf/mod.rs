//! Decoding of protobuf request bodies. Typed Go clients send protobuf and do not fall back to JSON.
//!
//! A generated table converts a body to the JSON that the same client would have sent, without the `null` values.

mod table;
#[cfg(test)]
mod tests;
mod well_known;
mod wire;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use self::table::{Field, Item, Shape, Table};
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
    /// The kind is not in the table.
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
    // The envelope is `runtime.Unknown`: the type in field 1 and the encoded object in field 2.
    let envelope = bytes.strip_prefix(MAGIC).ok_or(Error::Malformed)?;
    let type_meta = wire::bytes_field(envelope, 1)?;
    let (version, kind) = (wire::text_field(type_meta, 1)?, wire::text_field(type_meta, 2)?);
    let table = Table::parse();
    // `DeleteOptions` exists in every group.
    let message = table.find(if kind == "DeleteOptions" { "v1" } else { version }, kind);
    let message = message.ok_or_else(|| Error::UnknownKind(format!("{kind} of {version}")))?;
    let mut object = Map::new();
    let mut decoder = Decoder { table: &table, depth: 0, values: 0 };
    decoder.message(wire::bytes_field(envelope, 2)?, message, &mut object)?;
    object.insert("apiVersion".into(), version.into());
    object.insert("kind".into(), kind.into());
    Ok(Value::Object(object))
}

struct Decoder<'a> {
    table: &'a Table,
    depth: usize,
    /// Number of values decoded so far.
    values: usize,
}

impl Decoder<'_> {
    /// Decodes the fields of a message into `object`. As upstream, unknown field numbers are skipped.
    fn message(&mut self, bytes: &[u8], message: usize, object: &mut Map<String, Value>) -> Result<(), Error> {
        self.depth += 1;
        let mut reader = Reader(bytes);
        while let Some((number, wire)) = reader.field()? {
            if let Some(field) = self.table.field(message, number) {
                self.field(field, wire, object)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(&mut self, field: Field, wire: Wire<'_>, object: &mut Map<String, Value>) -> Result<(), Error> {
        self.count_value()?;
        match (field.shape, field.item, wire) {
            (Shape::One, Item::Message(message), Wire::Bytes(bytes)) => {
                // A message that occurs twice is merged.
                let target = if field.name.is_empty() { object } else { child_object(object, field.name)? };
                self.message(bytes, message, target)?;
            }
            (Shape::One | Shape::OmitZero, item, wire) => {
                let value = self.value(item, wire)?;
                let is_zero = value == "" || value == 0 || value == false;
                if value.is_null() || (is_zero && field.shape == Shape::OmitZero) {
                    object.remove(field.name);
                } else {
                    object.insert(field.name.into(), value);
                }
            }
            (Shape::List, Item::Integer, Wire::Bytes(packed)) => {
                let mut reader = Reader(packed);
                while !reader.0.is_empty() {
                    self.field(field, Wire::Number(reader.varint()?), object)?;
                }
            }
            (Shape::List, item, wire) => {
                let list = object.entry(field.name).or_insert_with(|| Value::Array(Vec::new()));
                list.as_array_mut().ok_or(Error::Malformed)?.push(self.value(item, wire)?);
            }
            // A map entry is a message with the key in field 1 and the value in field 2.
            (Shape::Map, item, Wire::Bytes(entry)) => {
                let absent =
                    if matches!(item, Item::Bool | Item::Integer) { Wire::Number(0) } else { Wire::Bytes(&[]) };
                let value = self.value(item, wire::last_field(entry, 2)?.unwrap_or(absent))?;
                child_object(object, field.name)?.insert(wire::text_field(entry, 1)?.into(), value);
            }
            (Shape::Map, _, Wire::Number(_)) => return Err(Error::Malformed),
        }
        Ok(())
    }

    fn value(&mut self, item: Item, wire: Wire<'_>) -> Result<Value, Error> {
        Ok(match (item, wire) {
            (Item::Bool, Wire::Number(number)) => (number != 0).into(),
            (Item::Integer, Wire::Number(number)) => number.cast_signed().into(),
            (Item::Text, Wire::Bytes(bytes)) => wire::text(bytes)?.into(),
            (Item::Bytes, Wire::Bytes(bytes)) => STANDARD.encode(bytes).into(),
            (Item::Time, Wire::Bytes(bytes)) => well_known::time(bytes, 0)?,
            (Item::MicroTime, Wire::Bytes(bytes)) => well_known::time(bytes, 6)?,
            (Item::Quantity, Wire::Bytes(bytes)) => well_known::quantity(bytes)?,
            (Item::IntOrString, Wire::Bytes(bytes)) => well_known::int_or_string(bytes)?,
            (Item::Json, Wire::Bytes(bytes)) => {
                let json = well_known::json(bytes)?;
                self.values += Extent::measure(&json).values - 1;
                self.count_value()?;
                json
            }
            (Item::TextList, Wire::Bytes(bytes)) => {
                let (mut reader, mut items) = (Reader(bytes), Vec::new());
                while let Some((number, wire)) = reader.field()? {
                    if number == 1 {
                        self.count_value()?;
                        items.push(self.value(Item::Text, wire)?);
                    }
                }
                Value::Array(items)
            }
            (Item::Message(message), Wire::Bytes(bytes)) => {
                let mut object = Map::new();
                self.message(bytes, message, &mut object)?;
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
