//! An untyped value in a JSON tree or in encoded bytes.

use std::borrow::Cow;
use std::fmt;

use husk_core::quantity::Quantity;
use serde_json::Value;

use super::{Encoded, List, Map};

/// A borrowed JSON value. A missing value is null.
#[derive(Clone, Copy)]
pub struct Json<'a>(pub(super) Source<'a>);

#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Tree(&'a Value),
    /// A document and the offset of the value's first byte.
    Encoded(&'a Encoded<'a>, usize),
}

/// A type that can be read from any JSON value.
pub trait FromJson<'a> {
    /// Reads a value. A value of another type reads as unset.
    fn from_json(json: Json<'a>) -> Self;
}

impl<'a> Json<'a> {
    /// Borrows a JSON tree.
    pub fn new(value: &'a Value) -> Self {
        Self(Source::Tree(value))
    }

    /// Returns the value as a view, a collection or a scalar.
    pub fn view<T: FromJson<'a>>(self) -> T {
        T::from_json(self)
    }

    /// Returns the value of a key.
    #[inline(never)]
    pub fn get(self, key: &str) -> Self {
        self.find(key).unwrap_or_default()
    }

    pub(super) fn field<T: FromJson<'a>>(self, key: &str) -> T {
        T::from_json(self.get(key))
    }

    pub(super) fn find(self, key: &str) -> Option<Self> {
        match self.0 {
            Source::Tree(value) => value.get(key).map(Self::new),
            Source::Encoded(document, start) => document.find(start, key),
        }
    }

    /// Returns whether the value is neither missing nor null.
    pub fn is_set(self) -> bool {
        match self.0 {
            Source::Tree(value) => !value.is_null(),
            Source::Encoded(document, start) => !matches!(document.byte(start), None | Some(b'n')),
        }
    }

    /// Returns the value if it is a string.
    pub fn as_str(self) -> Option<&'a str> {
        match self.0 {
            Source::Tree(value) => value.as_str(),
            Source::Encoded(document, start) => document.string(start).map(|(text, _)| text),
        }
    }

    /// Returns the value if it is an integer.
    pub fn as_i64(self) -> Option<i64> {
        match self.0 {
            Source::Tree(value) => value.as_i64(),
            Source::Encoded(document, start) => str::from_utf8(document.value(start)).ok()?.parse().ok(),
        }
    }

    /// Returns the value if it is a boolean.
    pub fn as_bool(self) -> Option<bool> {
        match self.0 {
            Source::Tree(value) => value.as_bool(),
            Source::Encoded(document, start) => str::from_utf8(document.value(start)).ok()?.parse().ok(),
        }
    }

    /// Returns the bytes of the value, or `None` if it is missing or belongs to a tree.
    pub fn as_encoded(self) -> Option<&'a [u8]> {
        match self.0 {
            Source::Tree(_) => None,
            Source::Encoded(document, start) => Some(document.value(start)),
        }
    }

    /// Parses a string or a number as a quantity.
    pub fn quantity(self) -> Option<Quantity> {
        match self.as_str() {
            Some(text) => Quantity::parse(text).ok(),
            None => Quantity::parse(&self.tree().as_number()?.to_string()).ok(),
        }
    }

    /// Returns the items of an array.
    pub fn items(self) -> List<'a, Self> {
        self.view()
    }

    /// Returns the entries of an object.
    pub fn entries(self) -> Map<'a, Self> {
        self.view()
    }

    /// Returns the value as a JSON tree. Encoded bytes are parsed, and are null if they are malformed.
    pub fn tree(self) -> Cow<'a, Value> {
        match self.0 {
            Source::Tree(value) => Cow::Borrowed(value),
            Source::Encoded(document, start) => {
                Cow::Owned(crate::deep_json::parse(document.value(start)).unwrap_or_default())
            }
        }
    }

    /// Copies the value into a JSON tree.
    pub fn to_value(self) -> Value {
        self.tree().into_owned()
    }
}

impl Default for Json<'_> {
    fn default() -> Self {
        Self::new(&Value::Null)
    }
}

impl PartialEq for Json<'_> {
    fn eq(&self, other: &Self) -> bool {
        // Different bytes can still be equal, because the order of keys does not matter.
        self.as_encoded().is_some_and(|bytes| other.as_encoded() == Some(bytes)) || self.tree() == other.tree()
    }
}

impl fmt::Debug for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.tree(), f)
    }
}

macro_rules! scalars {
    ($($type:ty: $read:expr,)*) => {$(
        impl<'a> FromJson<'a> for $type {
            fn from_json(json: Json<'a>) -> Self {
                $read(json)
            }
        }
    )*};
}

scalars! {
    Json<'a>: std::convert::identity,
    Option<&'a str>: Json::as_str,
    Option<bool>: Json::as_bool,
    Option<i64>: Json::as_i64,
}

impl<'a> FromJson<'a> for &'a str {
    fn from_json(json: Json<'a>) -> Self {
        json.as_str().unwrap_or_default()
    }
}
