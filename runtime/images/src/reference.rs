//! Image references, normalized as container runtimes do: `web` is `docker.io/library/web:latest`.

use std::fmt;
use std::str::FromStr;

use crate::digest::Digest;

const DEFAULT_DOMAIN: &str = "docker.io";
const OFFICIAL_NAMESPACE: &str = "library";
const DEFAULT_TAG: &str = "latest";

/// Maximum length of a repository name.
const MAX_NAME: usize = 255;
/// Maximum length of a tag.
const MAX_TAG: usize = 128;

/// A fully qualified image reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    repository: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

/// Error returned when a string is not a valid image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("couldn't parse image name \"{name}\": {detail}")]
pub struct InvalidName {
    name: String,
    detail: String,
}

impl Reference {
    /// Returns the repository including the registry, such as `docker.io/library/web`.
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// Returns the registry's host and port, such as `registry.example.com:5000`.
    pub fn registry(&self) -> &str {
        self.repository.split_once('/').map_or(&*self.repository, |(registry, _)| registry)
    }

    /// Returns the repository without the registry.
    #[cfg(feature = "pull")]
    pub(crate) fn path(&self) -> &str {
        self.repository.split_once('/').map_or("", |(_, path)| path)
    }

    /// Returns the tag, or `latest` if there is none.
    #[cfg(feature = "pull")]
    pub(crate) fn tag(&self) -> &str {
        self.tag.as_deref().unwrap_or(DEFAULT_TAG)
    }

    /// Returns whether the image is in `docker.io/library`. Those images are named without a registry and are built
    /// only for Linux.
    pub fn is_official(&self) -> bool {
        let path = self.repository.strip_prefix(DEFAULT_DOMAIN).and_then(|rest| rest.strip_prefix('/'));
        path.is_some_and(|rest| rest.strip_prefix(OFFICIAL_NAMESPACE).is_some_and(|rest| rest.starts_with('/')))
    }

    /// Returns the digest, if the reference has one.
    pub fn digest(&self) -> Option<Digest> {
        self.digest
    }

    /// Returns whether the reference has a tag, as opposed to only a digest.
    pub(crate) fn has_tag(&self) -> bool {
        self.tag.is_some()
    }

    /// Returns `repository:tag` without the digest. The tag defaults to `latest`.
    pub fn tagged(&self) -> String {
        format!("{}:{}", self.repository, self.tag.as_deref().unwrap_or(DEFAULT_TAG))
    }

    /// Returns the same reference with the given digest.
    pub(crate) fn with_digest(&self, digest: Digest) -> Self {
        Self { digest: Some(digest), ..self.clone() }
    }

    /// Returns the `imageID` for a container status: the repository with the image's digest.
    pub fn image_id(&self, digest: Digest) -> String {
        format!("{}@{digest}", self.repository)
    }

    /// Returns the repository with each of the digests.
    pub(crate) fn image_ids(&self, digests: &[Digest]) -> Vec<String> {
        digests.iter().map(|digest| self.image_id(*digest)).collect()
    }
}

impl FromStr for Reference {
    type Err = InvalidName;

    fn from_str(name: &str) -> Result<Self, InvalidName> {
        let invalid = |detail: &str| InvalidName { name: name.to_owned(), detail: detail.to_owned() };
        const FORMAT: &str = "invalid reference format";
        let (rest, digest) = match name.split_once('@') {
            Some((rest, digest)) => {
                (rest, Some(digest.parse::<Digest>().map_err(|error| invalid(&error.to_string()))?))
            }
            None => (name, None),
        };
        let (path, tag) = match rest.rsplit_once(':') {
            // A colon before a slash belongs to the port.
            Some((path, tag)) if !tag.contains('/') => (path, Some(tag)),
            _ => (rest, None),
        };
        if tag.is_some_and(|tag| !is_tag(tag)) {
            return Err(invalid(FORMAT));
        }
        if digest.is_none() && tag.is_none() && is_identifier(path) {
            return Err(invalid("cannot specify 64-byte hexadecimal strings"));
        }
        let (domain, path) = split_domain(path);
        if path.chars().any(|c| c.is_ascii_uppercase()) {
            return Err(invalid("invalid reference format: repository name must be lowercase"));
        }
        if !is_domain(domain) || !path.split('/').all(is_component) {
            return Err(invalid(FORMAT));
        }
        let library = domain == DEFAULT_DOMAIN && !path.contains('/');
        let repository = match library {
            true => format!("{domain}/{OFFICIAL_NAMESPACE}/{path}"),
            false => format!("{domain}/{path}"),
        };
        if repository.len() > MAX_NAME {
            return Err(invalid("repository name must not be more than 255 characters"));
        }
        let tag = tag.or(digest.is_none().then_some(DEFAULT_TAG)).map(String::from);
        Ok(Self { repository, tag, digest })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        match &self.digest {
            Some(digest) => write!(f, "@{digest}"),
            None => Ok(()),
        }
    }
}

/// Returns whether the text is 64 hexadecimal digits, which would be an image ID.
fn is_identifier(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Splits a name into domain and path. The first component is a domain only if it cannot be part of a path.
fn split_domain(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io", path)) => (DEFAULT_DOMAIN, path),
        Some((domain, path)) if is_certainly_domain(domain) => (domain, path),
        _ => (DEFAULT_DOMAIN, name),
    }
}

fn is_certainly_domain(text: &str) -> bool {
    text == "localhost" || text.contains(['.', ':']) || text.chars().any(|c| c.is_ascii_uppercase())
}

/// Returns whether the text is a host with an optional port, such as `registry.example.com:5000` or a bracketed IPv6
/// address.
fn is_domain(text: &str) -> bool {
    let digits = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    if let Some((address, port)) = text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        let inside = !address.is_empty() && address.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b':');
        return inside && (port.is_empty() || port.strip_prefix(':').is_some_and(digits));
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, Some(port)),
        None => (text, None),
    };
    let label = |label: &str| {
        let ends = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric());
        ends(label.bytes().next())
            && ends(label.bytes().last())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    host.split('.').all(label) && port.is_none_or(digits)
}

/// Returns whether the text is a path component: lower case letters and digits, separated by `.`, `_`, `__` or any
/// number of `-`.
fn is_component(text: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separator = |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|byte| byte == b'-');
    let ends = |c: Option<char>| c.is_some_and(alphanumeric);
    ends(text.chars().next())
        && ends(text.chars().last())
        && text.split(alphanumeric).filter(|between| !between.is_empty()).all(separator)
}

fn is_tag(text: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= MAX_TAG && text.starts_with(word) && text.chars().all(|c| word(c) || matches!(c, '.' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn names_are_normalized() {
        for (name, full) in [
            ("web", "docker.io/library/web:latest"),
            ("web:1.0", "docker.io/library/web:1.0"),
            ("team/web", "docker.io/team/web:latest"),
            ("docker.io/web", "docker.io/library/web:latest"),
            ("index.docker.io/web:2", "docker.io/library/web:2"),
            ("localhost/web", "localhost/web:latest"),
            ("localhost:5000/a/b__c/d--e.f:v1", "localhost:5000/a/b__c/d--e.f:v1"),
            ("[::1]:5000/web", "[::1]:5000/web:latest"),
            ("Registry/web", "Registry/web:latest"),
            ("registry.example.com/web", "registry.example.com/web:latest"),
            (&format!("web@sha256:{HEX}"), &format!("docker.io/library/web@sha256:{HEX}")),
            (&format!("web:1@sha256:{HEX}"), &format!("docker.io/library/web:1@sha256:{HEX}")),
            (&format!("{HEX}:1"), &format!("docker.io/library/{HEX}:1")),
        ] {
            let parsed = name.parse::<Reference>().map(|reference| reference.to_string());
            assert_eq!(parsed.as_deref(), Ok(full), "{name}");
        }
    }

    #[test]
    fn invalid_names_are_rejected() {
        let long = "a".repeat(256);
        let long_tag = format!("web:{}", "a".repeat(129));
        for name in [
            "",
            ":",
            "@",
            "web:",
            "web@",
            "a b",
            "web:a b",
            "-web",
            "web-",
            "a___b",
            "a..b",
            "a//b",
            "/a",
            "a/",
            "web:.1",
            "../web",
            "a.b:c/web",
            "web@sha256:12",
            "web@sha512:12",
            "wéb",
            "a\nb",
            &long,
            &long_tag,
            HEX,
        ] {
            assert!(name.parse::<Reference>().is_err(), "{name:?}");
        }
        let result = "Team/Web".parse::<Reference>().map(|_| ()).map_err(|error| error.to_string());
        let expected =
            "couldn't parse image name \"Team/Web\": invalid reference format: repository name must be lowercase";
        assert_eq!(result, Err(expected.to_owned()));
    }

    #[test]
    fn reference_splits_into_registry_path_and_tag() {
        for (name, registry, path, tag, is_official) in [
            ("web", "docker.io", "library/web", "latest", true),
            ("library/web:1", "docker.io", "library/web", "1", true),
            ("team/web", "docker.io", "team/web", "latest", false),
            ("docker.io/libraryish/web", "docker.io", "libraryish/web", "latest", false),
            ("localhost:5000/library/web:v1", "localhost:5000", "library/web", "v1", false),
            ("[::1]:5000/web", "[::1]:5000", "web", "latest", false),
        ] {
            let found: Reference = name.parse().expect(name);
            let found = (found.registry(), found.path(), found.tag(), found.is_official());
            assert_eq!(found, (registry, path, tag, is_official), "{name}");
        }
    }

    #[test]
    fn the_image_id_has_the_repository() {
        let reference: Reference = "web:1".parse().expect("a name");
        let digest: Digest = format!("sha256:{HEX}").parse().expect("a digest");
        assert_eq!(reference.image_id(digest), format!("docker.io/library/web@sha256:{HEX}"));
    }
}
