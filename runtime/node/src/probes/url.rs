//! URLs for probes and hooks, built from an action's fields or from a redirect.

use hyper::Uri;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The characters that are not allowed in a URL. `%` is not among them, so existing escapes are kept.
const FORBIDDEN: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// Builds `SCHEME://AUTHORITY/PATH`. The path may contain a query and characters that need escaping. A fragment is
/// dropped.
pub(super) fn parse(scheme: &str, authority: &str, path: &str) -> Option<Uri> {
    let path = path.split('#').next().unwrap_or_default();
    let slash = if path.starts_with('/') { "" } else { "/" };
    format!("{scheme}://{authority}{slash}{}", utf8_percent_encode(path, FORBIDDEN)).parse().ok()
}

/// Resolves a `Location` against a URL. Returns the result and whether the location names a host, or `None` if it is
/// not a valid HTTP URL.
pub(super) fn join(from: &Uri, location: &str) -> Option<(Uri, bool)> {
    let (scheme, authority) = (from.scheme_str()?, from.authority()?.as_str());
    let lower = location.to_ascii_lowercase();
    for known in ["http", "https"] {
        if lower.starts_with(&format!("{known}://")) {
            return Some((absolute(known, &location[known.len() + 3..])?, true));
        }
    }
    if let Some(rest) = location.strip_prefix("//") {
        return Some((absolute(scheme, rest)?, true));
    }
    let (before, query) = location.split_once('?').map_or((location, None), |(path, query)| (path, Some(query)));
    if before.contains(':') && !before.split(':').next().unwrap_or_default().contains('/') {
        // An unsupported scheme.
        return None;
    }
    let path = match before {
        "" => from.path().to_owned(),
        path if path.starts_with('/') => remove_dot_segments(path),
        path => remove_dot_segments(&format!("{}/{path}", from.path().rsplit_once('/').map_or("", |(dir, _)| dir))),
    };
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    Some((parse(scheme, authority, &format!("{path}{query}"))?, false))
}

fn absolute(scheme: &str, rest: &str) -> Option<Uri> {
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    // Drop the user information, which would have to be sent as a separate header.
    let authority = authority.rsplit('@').next().unwrap_or(authority);
    parse(scheme, authority, path)
}

/// Removes the `.` and `..` segments from a path.
fn remove_dot_segments(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    let all: Vec<&str> = path.split('/').skip(1).collect();
    for (n, part) in all.iter().enumerate() {
        let is_last = n + 1 == all.len();
        match *part {
            "." if is_last => parts.push(""),
            "." => {}
            ".." => {
                parts.pop();
                if is_last {
                    parts.push("");
                }
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_url_from_path() {
        for (path, url) in [
            ("", "http://127.0.0.1:80/"),
            ("healthz", "http://127.0.0.1:80/healthz"),
            ("/a b?c=%20d&e=\"f\"#g", "http://127.0.0.1:80/a%20b?c=%20d&e=%22f%22"),
            ("/grüße", "http://127.0.0.1:80/gr%C3%BC%C3%9Fe"),
            ("?full", "http://127.0.0.1:80/?full"),
        ] {
            assert_eq!(parse("http", "127.0.0.1:80", path).map(|url| url.to_string()).as_deref(), Some(url), "{path}");
        }
    }

    #[test]
    fn resolves_location_against_request_url() {
        let from: Uri = "http://10.0.0.1:8080/a/b?c".parse().expect("a URL");
        for (location, url, is_absolute) in [
            ("/x?y", "http://10.0.0.1:8080/x?y", false),
            ("x", "http://10.0.0.1:8080/a/x", false),
            ("../x/./y/..", "http://10.0.0.1:8080/x/", false),
            ("../../../x", "http://10.0.0.1:8080/x", false),
            ("?d", "http://10.0.0.1:8080/a/b?d", false),
            ("x?to=http://elsewhere", "http://10.0.0.1:8080/a/x?to=http://elsewhere", false),
            ("HTTPS://10.0.0.1", "https://10.0.0.1/", true),
            ("//me@10.0.0.2:1/x", "http://10.0.0.2:1/x", true),
        ] {
            let found = join(&from, location).map(|(url, is_absolute)| (url.to_string(), is_absolute));
            assert_eq!(found, Some((url.to_owned(), is_absolute)), "{location}");
        }
        for location in ["ftp://10.0.0.1/", "mailto:me", "http://"] {
            assert_eq!(join(&from, location), None, "{location}");
        }
    }
}
