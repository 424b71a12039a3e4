//! Query string parsing.

use crate::status::ApiError;

/// Maximum number of parameters parsed. Real requests have far fewer, and the limit keeps decoding cheap.
const MAX_PARAMETERS: usize = 1024;

/// Query parameters in order. A name may repeat, as `command` does for exec.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the part of a URL after the `?`.
    pub(crate) fn parse(text: &str) -> Self {
        // Some clients begin with `?&`.
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).take(MAX_PARAMETERS);
        Self(
            pairs
                .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
                .map(|(k, v)| (url_decode(k), url_decode(v)))
                .collect(),
        )
    }

    /// Returns the first value of a parameter, or `None` if it is absent or empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let first = self.0.iter().find(|(key, _)| key == name);
        first.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Reads a boolean parameter. As in Kubernetes, `0` and `false` in any case are false, and every other value is true,
    /// including an empty one.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.all(name).next().is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// Reads an integer parameter.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, ApiError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let invalid = || ApiError::bad_request(format!("query parameter {name}: {text:?} is not a whole number"));
        text.parse().map(Some).map_err(|_| invalid())
    }

    /// Reads a non-negative integer parameter.
    pub(crate) fn count(&self, name: &str) -> Result<Option<u64>, ApiError> {
        match self.number(name)? {
            None => Ok(None),
            Some(number) => u64::try_from(number)
                .map(Some)
                .map_err(|_| ApiError::bad_request(format!("query parameter {name}: {number} is negative"))),
        }
    }

    /// Returns whether the request is a dry run.
    pub(crate) fn dry_run(&self) -> Result<bool, ApiError> {
        match self.get("dryRun") {
            None => Ok(false),
            Some("All") => Ok(true),
            Some(other) => Err(ApiError::bad_request(format!("dryRun: {other:?} is not supported, only \"All\" is"))),
        }
    }
}

/// Decodes the percent escapes in a path segment or a header name. Malformed escapes are left unchanged.
pub(crate) fn percent_decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Like [`percent_decode`], for a part of a query, where `+` is a space.
fn url_decode(text: &str) -> String {
    percent_decode(&text.replace('+', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_values_flags_and_counts() {
        let query = Query::parse("&labelSelector=a%3Db%2Cc&command=ls&command=-l&watch&follow=0&x=%zz%4&s=a+b");
        assert_eq!(query.get("labelSelector"), Some("a=b,c"));
        assert_eq!(query.all("command").collect::<Vec<_>>(), ["ls", "-l"]);
        assert!(query.flag("watch") && !query.flag("follow") && !query.flag("tty"));
        assert_eq!((query.get("x"), query.get("s")), (Some("%zz%4"), Some("a b")));
        assert!(Query::parse("limit=x").count("limit").is_err());
        assert!(Query::parse("limit=-1").count("limit").is_err());
        assert_eq!(Query::parse("limit=").count("limit"), Ok(None));
    }
}
