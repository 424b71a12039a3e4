//! Recognizes credentials by their form, or by the name that precedes them.

use std::ops::Range;

/// The endings of names that introduce a credential, in lower case.
const SENSITIVE_NAMES: &[&str] = &[
    "auth",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "key",
    "pass",
    "passphrase",
    "passwd",
    "password",
    "psk",
    "pw",
    "pwd",
    "secret",
    "token",
];

/// Returns whether the name of a variable or a key suggests that its value is a credential.
pub(super) fn is_sensitive(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SENSITIVE_NAMES.iter().any(|part| name.contains(part))
}

/// Returns the non-empty ranges that have the form of a credential.
pub(super) fn recognize(text: &str) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = private_keys(text).chain(url_credentials(text)).chain(logins(text)).collect();
    ranges.extend(board_errors(text).chain(manifest_errors(text)));
    let is_in_word = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let mut end = 0;
    while let Some(offset) = text[end..].find(is_in_word) {
        let start = end + offset;
        end = find_from(text, start, |letter| !is_in_word(letter));
        let word = text[start..end].trim_end_matches('.');
        if is_token(word) {
            ranges.push(start..start + word.len());
        } else if let Some(value) = value_after(text, &word.to_ascii_lowercase(), end) {
            end = value.end;
            ranges.push(value);
        }
    }
    ranges.retain(|range| range.start < range.end);
    ranges
}

/// Returns whether a word is a JSON Web Token or a Kubernetes bootstrap token.
fn is_token(word: &str) -> bool {
    let is_random = |part: &str, length| {
        part.len() == length && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    let Some((first, rest)) = word.split_once('.') else { return false };
    (first.starts_with("eyJ") && rest.contains('.')) || (is_random(first, 6) && is_random(rest, 16))
}

/// Returns the value in `name=value`, `"name": "value"`, `<name>value<`, `--name value`, `db_password value` or
/// `Bearer value`, if the name is sensitive. The name ends at `end`.
fn value_after(text: &str, name: &str, end: usize) -> Option<Range<usize>> {
    let is_scheme = name == "bearer";
    if !is_scheme && !SENSITIVE_NAMES.iter().any(|ending| name.ends_with(ending)) {
        return None;
    }
    if text[..end - name.len()].ends_with('<') && text[end..].starts_with('>') {
        return Some(end + 1..find_from(text, end, |letter| "<\n".contains(letter)));
    }
    let rest = match text[end..].trim_start_matches(['\\', '"', '\'', ' ']).strip_prefix(['=', ':']) {
        Some(rest) => rest,
        None if is_scheme || name.starts_with("--") || name.ends_with("_password") => text[end..].strip_prefix(' ')?,
        None => return None,
    };
    let rest = rest.trim_start_matches([' ', '\t', '\\']);
    let start = text.len() - rest.len();
    Some(match rest.chars().next()? {
        quote @ ('"' | '\'') => {
            let mut previous = quote;
            let is_closing = |letter| std::mem::replace(&mut previous, letter) != '\\' && letter == quote;
            let line = &text[start + 1..find_from(text, start, |letter| letter == '\n')];
            start + 1..start + 1 + line.find(is_closing).unwrap_or(line.len())
        }
        // The values of these headers contain spaces.
        _ if name.ends_with("authorization") || name.ends_with("cookie") => {
            start..find_from(text, start, |letter| letter == '\n')
        }
        _ => start..find_from(text, start, char::is_whitespace),
    })
}

/// Returns the PEM blocks of private keys. One without an end extends to the end of the text, and one
/// without a beginning, as in the tail of a log, starts with the text.
fn private_keys(text: &str) -> impl Iterator<Item = Range<usize>> {
    const MARKER: &str = "PRIVATE KEY-----";
    let markers = text.match_indices(MARKER).map(|(at, _)| at);
    let is_begin = |at: &usize| text[..*at].rsplit("-----").next().is_some_and(|label| label.starts_with("BEGIN"));
    let first_end = markers.clone().next().filter(|at| !is_begin(at)).and_then(|at| text[..at].rfind("-----END"));
    let blocks = markers.filter(is_begin).map(|at| {
        let start = at + MARKER.len();
        start..text[start..].find("-----END").map_or(text.len(), |length| start + length)
    });
    blocks.chain(first_end.map(|end| 0..end))
}

/// Returns the user information and the query of each URL.
fn url_credentials(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("://").flat_map(|(at, separator)| {
        let start = at + separator.len();
        let end = find_from(text, start, |letter| letter.is_whitespace() || letter == '"');
        let (address, query) = text[start..end].split_once('?').unwrap_or((&text[start..end], ""));
        // A password may contain a slash or a question mark, but the `@` of an image's digest is not part of one.
        let address = if address.contains('/') { address } else { &text[start..end] };
        let user = address.rfind('@').filter(|at| !address[*at..].starts_with("@sha256:"));
        [start..start + user.unwrap_or(0), end - query.len()..end]
    })
}

/// Returns the user information of each address without a scheme, such as `ada:p4ss@proxy`.
fn logins(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut position = 0;
    let words = text.split(|letter: char| letter.is_ascii_whitespace() || "\"'=".contains(letter));
    words.filter_map(move |word| {
        let start = position;
        position += word.len() + 1;
        let (user, host) = word.rsplit_once('@')?;
        // Images and WASI interfaces have similar names, such as `app:1@sha256:…` and `wasi:cli/run@0.2.0`.
        (user.contains(':') && !user.contains('/') && !host.starts_with("sha256:")).then(|| start..start + user.len())
    })
}

/// Returns the text of each error about a line of `board.yaml`, which may quote a mistyped Wi-Fi passphrase.
fn board_errors(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices("board.yaml: line ").map(|(at, prefix)| {
        let number_end = find_from(text, at + prefix.len(), |letter| !letter.is_ascii_digit());
        find_from(text, number_end, |letter| !": ".contains(letter))..find_from(text, at, |letter| letter == '\n')
    })
}

/// Returns the text of each error about a manifest, which may quote a mistyped value. The field's path is kept.
fn manifest_errors(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(", document ").filter_map(|(at, prefix)| {
        let end = find_from(text, at, |letter| letter == '\n');
        let rest = text[at + prefix.len()..end].strip_prefix(|letter: char| letter.is_ascii_digit())?;
        let (_, error) = rest.split_once(": ")?;
        let message = error.split_once(": ").filter(|(path, _)| !path.contains(' ')).map_or(error, |(_, rest)| rest);
        Some(end - message.len()..end)
    })
}

/// Returns the position of the first matching character at or after `start`, or the length of the text.
fn find_from(text: &str, start: usize, matches: impl FnMut(char) -> bool) -> usize {
    text[start..].find(matches).map_or(text.len(), |offset| start + offset)
}

#[cfg(test)]
mod tests {
    use crate::client::diagnose::redactor::{REDACTED, Redactor};

    fn redacted(text: &str) -> String {
        Redactor::default().redact(text).replace(REDACTED, "#")
    }

    #[test]
    fn credentials_are_recognized() {
        for (text, expected) in [
            ("DB_PASSWORD=x1 user=ada", "DB_PASSWORD=# user=ada"),
            (r#"{"apiKey": "a \" b", "port": 1}"#, r##"{"apiKey": "#", "port": 1}"##),
            ("psk: 'two words'\nssid: shop", "psk: '#'\nssid: shop"),
            ("join --token abc --other x", "join --token # --other x"),
            ("Authorization: Basic YTpi\nHost: x", "Authorization: #\nHost: x"),
            ("sent Bearer é1 twice", "sent Bearer # twice"),
            ("got eyJhbGc.eyJzdWI.c2ln.", "got #."),
            ("with abcdef.0123456789abcdef", "with #"),
            ("via http://ada:a/b@c@proxy:3128/x", "via http://#@proxy:3128/x"),
            ("GET https://host/file?sig=1&e=2 failed", "GET https://host/file?# failed"),
            (
                "-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\nok",
                "-----BEGIN EC PRIVATE KEY-----#-----END EC PRIVATE KEY-----\nok",
            ),
            ("-----BEGIN PRIVATE KEY-----\nAAAA", "-----BEGIN PRIVATE KEY-----#"),
            ("AAAA\n-----END PRIVATE KEY-----\nok", "#-----END PRIVATE KEY-----\nok"),
            ("via http://ada:a?b@proxy", "via http://#"),
            ("é httpProxy: 'ada:p@ss@proxy:3128'", "é httpProxy: '#@proxy:3128'"),
            ("<password>a b</password> <user>ada</user>", "<password>#</password> <user>ada</user>"),
            ("remote_password p4ss\nthe password is wrong", "remote_password #\nthe password is wrong"),
            ("a.yaml, document 1, line 6: env[0].value: found 1234", "a.yaml, document 1, line 6: env[0].value: #"),
            ("a.yaml, document 12: the alias *p4ss: no anchor\nok", "a.yaml, document 12: #\nok"),
            ("/data/board.yaml: line 3: \"!p4ss\" is a YAML tag\nok", "/data/board.yaml: line 3: #\nok"),
        ] {
            assert_eq!(redacted(text), expected);
        }
    }

    #[test]
    fn ordinary_text_is_kept() {
        for text in ["secret \"db\" not found", "token:", "key=\"", "oci://host/app@sha256:00", "://", "é.ü 1.2.3"] {
            assert_eq!(redacted(text), text);
        }
        for text in
            ["app:1@sha256:00", "wasi:cli/run@0.2.0", "to: ada@example.com", "board.yaml: line ", "a, document b: c"]
        {
            assert_eq!(redacted(text), text);
        }
    }
}
