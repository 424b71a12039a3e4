//! Parsing of HTTP URLs and resolution of redirect targets.

use std::fmt::{self, Write};

use guest_support::net;

use super::Error;

/// A parsed HTTP URL.
#[derive(Clone)]
pub(crate) struct Url {
    pub(crate) is_https: bool,
    /// The decoded `USER:PASSWORD`.
    pub(crate) credentials: Option<Vec<u8>>,
    /// The host and the optional port, as written.
    pub(crate) authority: String,
    /// The host, without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The path and the query.
    pub(crate) path: String,
}

impl Url {
    /// Parses a URL. The default scheme is `http`.
    pub(crate) fn parse(text: &str) -> Result<Url, Error> {
        let text = text.split('#').next().unwrap_or_default();
        let (scheme, rest) = split_scheme(text).unwrap_or(("http", text));
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err(Error::Unsupported(format!("Protocol \"{scheme}\" not supported")));
        }
        let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (user, authority) = authority.rsplit_once('@').map_or((None, authority), |(user, rest)| (Some(user), rest));
        let (host, port) = net::split_authority(authority)
            .ok_or_else(|| Error::Invalid(format!("bad host or port in '{authority}'")))?;
        let mut path = if target.starts_with('/') { String::new() } else { "/".to_owned() };
        for byte in target.bytes() {
            let is_allowed = byte.is_ascii_graphic() && !b"\"<>`".contains(&byte);
            let _ = if is_allowed { path.write_char(byte.into()) } else { write!(path, "%{byte:02X}") };
        }
        Ok(Url {
            is_https,
            credentials: user.map(decode_credentials),
            authority: authority.to_owned(),
            host: host.to_owned(),
            port: port.unwrap_or(if is_https { 443 } else { 80 }),
            path,
        })
    }

    /// Resolves the value of a `Location` header against this URL.
    pub(crate) fn join(&self, location: &str) -> Result<Url, Error> {
        if split_scheme(location).is_some() {
            return Url::parse(location);
        }
        if location.starts_with("//") {
            return Url::parse(&format!("{}:{location}", self.scheme()));
        }
        let mut base = self.path_without_query();
        let mut location = location;
        if location.starts_with('/') {
            base = "";
        } else if !location.starts_with('?') {
            base = &base[..=base.rfind('/').unwrap_or(0)];
            while let Some((dots @ ("." | ".."), rest)) = location.split_once('/') {
                if dots == ".." {
                    base = &base[..=base[..base.len() - 1].rfind('/').unwrap_or(0)];
                }
                location = rest;
            }
        }
        let url = Url::parse(&format!("{}://{}{base}{location}", self.scheme(), self.authority))?;
        Ok(Url { credentials: self.credentials.clone(), ..url })
    }

    /// Returns the last segment of the path, which may be empty.
    pub(crate) fn file_name(&self) -> &str {
        self.path_without_query().rsplit('/').next().unwrap_or_default()
    }

    pub(crate) fn has_same_origin(&self, other: &Url) -> bool {
        (self.is_https, self.port) == (other.is_https, other.port) && self.host.eq_ignore_ascii_case(&other.host)
    }

    fn path_without_query(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme(), self.authority, self.path)
    }
}

fn split_scheme(text: &str) -> Option<(&str, &str)> {
    text.split_once("://").filter(|(scheme, _)| !scheme.contains(['/', '?']))
}

fn decode_credentials(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(&part.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    if !text.contains(':') {
        bytes.push(b':');
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_targets_are_resolved() {
        let base = Url::parse("https://me:p%40ss@[::1]:8443/a/b/c?x=/y#z").unwrap();
        assert_eq!((base.host.as_str(), base.credentials.as_deref()), ("::1", Some(&b"me:p@ss"[..])));
        for (location, expected) in [
            ("d e", "https://[::1]:8443/a/b/d%20e"),
            ("../../../d", "https://[::1]:8443/d"),
            ("?q", "https://[::1]:8443/a/b/c?q"),
            ("/d?to=http://x", "https://[::1]:8443/d?to=http://x"),
            ("//other", "https://other/"),
            ("http://other?q", "http://other/?q"),
        ] {
            assert_eq!(base.join(location).unwrap().to_string(), expected);
        }
    }
}
