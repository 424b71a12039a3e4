//! Views of lists and maps. The iteration itself is not generic, so it is compiled once.

use std::marker::PhantomData;

use super::Encoded;
use super::json::{FromJson, Json, Source};

/// An iterator over the items of a JSON array, each read as a `T`. Any other value has no items.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct List<'a, T> {
    json: Json<'a>,
    /// The next index in a tree, or the offset of the previous item in encoded bytes. It starts at 0.
    position: usize,
    item: PhantomData<T>,
}

impl<'a, T: FromJson<'a>> List<'a, T> {
    /// Returns the whole array.
    pub fn json(&self) -> Json<'a> {
        self.json
    }

    /// Returns the number of remaining items.
    pub fn len(&self) -> usize {
        self.untyped().count()
    }

    /// Returns whether no items remain.
    pub fn is_empty(&self) -> bool {
        self.untyped().next().is_none()
    }

    /// Returns the next item without consuming it, or an unset item if none remains.
    pub fn first(&self) -> T {
        self.untyped().next().unwrap_or_default().view()
    }

    fn untyped(&self) -> List<'a, Json<'a>> {
        List { json: self.json, position: self.position, item: PhantomData }
    }
}

impl<'a> List<'a, &'a str> {
    /// Returns whether one of the remaining strings equals `text`.
    pub fn contains(&self, text: &str) -> bool {
        self.clone().any(|item| item == text)
    }
}

impl<'a, T> FromJson<'a> for List<'a, T> {
    fn from_json(json: Json<'a>) -> Self {
        Self { json, position: 0, item: PhantomData }
    }
}

impl<'a, T: FromJson<'a>> Iterator for List<'a, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        Some(T::from_json(next_item(self.json, &mut self.position)?))
    }
}

#[inline(never)]
fn next_item<'a>(array: Json<'a>, position: &mut usize) -> Option<Json<'a>> {
    match array.0 {
        Source::Tree(value) => {
            let item = value.get(*position)?;
            *position += 1;
            Some(Json::new(item))
        }
        Source::Encoded(document, start) => {
            *position = next_element(document, start, b'[', *position)?;
            Some(document.at(*position))
        }
    }
}

/// Returns the offset of the item or key after the value at `previous`, or of the first one if `previous` is 0.
///
/// A value is skipped only when its successor is requested, so finding a large value does not scan it.
fn next_element(document: &Encoded<'_>, start: usize, bracket: u8, previous: usize) -> Option<usize> {
    document.byte(start).filter(|byte| *byte == bracket)?;

    let end = if previous == 0 { start + 1 } else { previous + document.value(previous).len() };
    let next = document.token(end);
    (!matches!(document.byte(next)?, b']' | b'}')).then_some(next)
}

/// A JSON object with arbitrary keys, whose values are read as `T`. Any other value has no entries.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Map<'a, T> {
    json: Json<'a>,
    item: PhantomData<T>,
}

impl<'a, T: FromJson<'a>> Map<'a, T> {
    /// Returns the map without its type.
    pub fn json(self) -> Json<'a> {
        self.json
    }

    /// Returns the value of a key.
    pub fn get(self, key: &str) -> Option<T> {
        self.json.find(key).map(T::from_json)
    }

    /// Returns whether the map has a key.
    pub fn contains_key(self, key: &str) -> bool {
        self.json.find(key).is_some()
    }

    /// Returns the entries, in the order of the source.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, T)> + Clone {
        Entries::new(self.json).map(|(key, value)| (key, value.view()))
    }

    /// Returns the keys, in the order of the source.
    pub fn keys(self) -> impl Iterator<Item = &'a str> + Clone {
        Entries::new(self.json).map(|(key, _)| key)
    }

    /// Returns the number of entries.
    pub fn len(self) -> usize {
        Entries::new(self.json).count()
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(self) -> bool {
        Entries::new(self.json).next().is_none()
    }
}

impl<'a, T> FromJson<'a> for Map<'a, T> {
    fn from_json(json: Json<'a>) -> Self {
        Self { json, item: PhantomData }
    }
}

#[derive(Clone)]
enum Entries<'a> {
    Tree(Option<serde_json::map::Iter<'a>>),
    Encoded { document: &'a Encoded<'a>, start: usize, previous: usize },
}

impl<'a> Entries<'a> {
    fn new(object: Json<'a>) -> Self {
        match object.0 {
            Source::Tree(value) => Self::Tree(value.as_object().map(serde_json::Map::iter)),
            Source::Encoded(document, start) => Self::Encoded { document, start, previous: 0 },
        }
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a str, Json<'a>);

    #[inline(never)]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Tree(entries) => entries.as_mut()?.next().map(|(key, value)| (key.as_str(), Json::new(value))),
            Self::Encoded { document, start, previous } => {
                let (key, end) = document.string(next_element(document, *start, b'{', *previous)?)?;
                *previous = document.token(end);
                Some((key, document.at(*previous)))
            }
        }
    }
}
