//! URL query strings and percent-encoding.

use std::fmt::{self, Display};

pub(crate) use husk_util::percent_encode as encoded;

/// A query string, as a list of key-value pairs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(&'static str, String)>);

impl Query {
    /// Appends a pair.
    pub(crate) fn with(mut self, key: &'static str, value: impl Display) -> Self {
        self.0.push((key, value.to_string()));
        self
    }

    /// Appends a pair if `value` is `Some`.
    pub(crate) fn maybe(self, key: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    /// Appends `key=true` if `is_set`.
    pub(crate) fn flag(self, key: &'static str, is_set: bool) -> Self {
        if is_set { self.with(key, true) } else { self }
    }
}

impl Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (key, value)) in self.0.iter().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            write!(f, "{separator}{key}={}", encoded(value))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_characters_are_encoded() {
        let query = Query::default().with("labelSelector", "a in (b,c)").flag("watch", true).flag("x", false);
        assert_eq!(query.maybe("y", None::<u8>).to_string(), "?labelSelector=a%20in%20%28b%2Cc%29&watch=true");
        assert_eq!(encoded("../a/é"), "..%2Fa%2F%C3%A9");
    }
}
