//! Deserialization of enums, which are written as a name or as a map from one name to its content.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, VariantAccess, Visitor};
use serde_json::Value;

use super::{ErrorMessage, ValueDeserializer, ValuePath};

/// The name and the content of a variant.
pub(super) struct Variant<'de, 'p> {
    name: &'de str,
    content: ValueDeserializer<'de, 'p>,
}

impl<'de: 'p, 'p> Variant<'de, 'p> {
    #[inline(never)]
    pub(super) fn new(value: &'p ValueDeserializer<'de, 'p>) -> Option<Self> {
        let (name, json) = match value.json {
            Value::String(name) => (name, &Value::Null),
            Value::Object(fields) if fields.len() == 1 => fields.iter().next()?,
            _ => return None,
        };
        let path = ValuePath::Field(&value.path, name);
        let is_tag = value.json.is_object() && value.context.borrow().is_untyped;
        let name = name.strip_prefix('!').filter(|_| is_tag).unwrap_or(name);
        Some(Self { name, content: ValueDeserializer { json, path, context: value.context } })
    }
}

impl<'de> EnumAccess<'de> for Variant<'de, '_> {
    type Error = ErrorMessage;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), ErrorMessage> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'de, '_> {
    type Error = ErrorMessage;

    fn unit_variant(self) -> Result<(), ErrorMessage> {
        if self.content.json.is_null() { Ok(()) } else { Err(self.content.type_error(&"a name without a value")) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, ErrorMessage> {
        self.content.deserialize_with(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, ErrorMessage> {
        self.content.deserialize_seq(visitor).inspect_err(|_| self.content.record_error_path())
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &[&str], visitor: V) -> Result<V::Value, ErrorMessage> {
        self.content.deserialize_map(visitor).inspect_err(|_| self.content.record_error_path())
    }
}
