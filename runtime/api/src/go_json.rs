//! Decoding of the documents that Go programs read with `encoding/json`, such as Docker configs and OCI manifests.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// Maximum size in bytes of a document that is normalized. Its tree can need a hundred times as much memory.
const MAX_NORMALIZED: usize = 128 << 10;

/// The structure of a document, as far as its reader uses it.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// A string, whose zero value is empty.
    Text,
    /// A value that is used as it is.
    Other,
    /// A struct with these fields.
    Struct(&'static [(&'static str, Shape)]),
    /// A list or a map with items of one shape.
    Items(&'static Shape),
}

/// Deserializes JSON as Go does: the names of fields match in any case, and null stands for a zero value.
///
/// A document of more than 128 KiB is deserialized directly, by the rules of `T` alone.
///
/// # Errors
/// Returns an error if the text is not JSON or a value has the wrong type.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8], shape: Shape) -> serde_json::Result<T> {
    if bytes.len() > MAX_NORMALIZED {
        return serde_json::from_slice(bytes);
    }

    let mut json = serde_json::from_slice(bytes)?;
    normalize(&mut json, shape);

    // Only a parser of text reports the position of an error, and the original text has the position that users need.
    serde_json::from_slice(&serde_json::to_vec(&json)?)
        .map_err(|error| serde_json::from_slice::<T>(bytes).err().unwrap_or(error))
}

fn normalize(json: &mut Value, shape: Shape) {
    match (shape, &mut *json) {
        (Shape::Text, Value::Null) => *json = "".into(),
        (Shape::Struct(_), Value::Null) => *json = Map::new().into(),
        (Shape::Items(item), Value::Array(items)) => items.iter_mut().for_each(|value| normalize(value, *item)),
        (Shape::Items(item), Value::Object(items)) => items.values_mut().for_each(|value| normalize(value, *item)),
        (Shape::Struct(fields), Value::Object(object)) => {
            object.retain(|_, value| !value.is_null());
            for (name, shape) in fields {
                let key = match object.contains_key(*name) {
                    true => Some((*name).to_owned()),
                    false => object.keys().find(|key| key.eq_ignore_ascii_case(name)).cloned(),
                };
                if let Some(mut value) = key.and_then(|key| object.remove(&key)) {
                    normalize(&mut value, *shape);
                    object.insert((*name).to_owned(), value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_document_is_not_normalized() {
        const SHAPE: Shape = Shape::Struct(&[("name", Shape::Text)]);
        for (size, key) in [(MAX_NORMALIZED, "name"), (MAX_NORMALIZED + 1, "Name")] {
            let mut text = br#"{"Name": "a"}"#.to_vec();
            text.resize(size, b' ');
            let json: Value = from_slice(&text, SHAPE).expect("valid");
            assert_eq!(json[key], "a");
        }
    }
}
