//! Registry credentials, from `imagePullSecrets` and the node's Docker config.
//!
//! Credentials are matched to an image as in the kubelet: by host, where `*` matches within one label, by port, and by
//! path prefix. All matches are tried in turn, the most specific first.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use husk_api::go_json;
use husk_api::go_json::Shape;
use husk_util::text;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde::Deserialize;

use super::access::Helpers;
use super::helper;
use crate::access::Login;
use crate::{Reference, files};

/// Maximum size of a credentials file in bytes, equal to the size limit of a Secret.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Name that `docker login` uses for the default registry.
const DEFAULT_REGISTRY: &str = "index.docker.io";
/// Name of the default registry in an image reference.
const DEFAULT_DOMAIN: &str = "docker.io";

/// Supported Secret types, each with its data key and whether the entries are nested under `auths`.
const SECRETS: [(&str, &str, bool); 2] =
    [("kubernetes.io/dockerconfigjson", ".dockerconfigjson", true), ("kubernetes.io/dockercfg", ".dockercfg", false)];

/// The user name with which Docker marks a password as an identity token.
pub(super) const TOKEN_USER: &str = "<token>";
/// The name under which a credential helper knows the default registry.
const DEFAULT_SERVER: &str = "https://index.docker.io/v1/";

const ENTRY: Shape = Shape::Struct(&[
    ("username", Shape::Text),
    ("password", Shape::Text),
    ("auth", Shape::Text),
    ("identitytoken", Shape::Text),
]);
const AUTHS: Shape = Shape::Items(&ENTRY);
const DOCKER_CONFIG: Shape =
    Shape::Struct(&[("auths", AUTHS), ("credsStore", Shape::Text), ("credHelpers", Shape::Items(&Shape::Text))]);

/// A set of registry credentials.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    /// Credentials of the pod, then those of the node. Matches are tried in this order.
    rings: [Ring; 2],
    /// Descriptions of the credentials that are unusable.
    problems: Vec<String>,
    /// The credential helpers of the node's config, by registry. That of all others has an empty key.
    helpers: BTreeMap<String, String>,
    helper_policy: Helpers,
}

/// Logins by registry, keyed by the name as written but without a scheme.
#[derive(Clone, Debug, Default)]
struct Ring(BTreeMap<String, Vec<Login>>);

/// The relevant fields of Docker's `config.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
    #[serde(default)]
    creds_store: Option<String>,
    #[serde(default)]
    cred_helpers: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    username: Option<String>,
    password: Option<String>,
    auth: Option<String>,
    identitytoken: Option<String>,
}

impl Keyring {
    /// Returns an empty keyring that runs the credential helpers of the files that are added to it.
    pub fn with_helpers() -> Self {
        Self { helper_policy: Helpers::Run, ..Self::default() }
    }

    /// Adds the credentials in a pod's image pull Secret. A Secret of another type is recorded as a problem.
    pub fn add_secret(&mut self, name: &str, secret: &Secret) {
        let from = format!("Secret `{name}`");
        let kind = secret.type_.as_deref().unwrap_or_default();
        let Some((_, key, has_auths)) = SECRETS.into_iter().find(|(known, ..)| *known == kind) else {
            let expected = SECRETS[0].0;
            return self.problems.push(format!("{from} has the type `{kind}`, not {expected}"));
        };
        let content = secret.data.as_ref().and_then(|data| data.get(key));
        let Some(ByteString(content)) = content else {
            return self.problems.push(format!("{from} has no `{key}`"));
        };

        let [namespace, uid] = [&secret.metadata.namespace, &secret.metadata.uid].map(|it| it.as_deref().unwrap_or(""));
        self.add(Some(&format!("{namespace}/{name}/{uid}")), content, has_auths, &from);
    }

    /// Adds the credentials in a node's `config.json`, in the format that `docker login` writes.
    pub fn add_file(&mut self, path: &Path) {
        let from = path.display().to_string();
        match files::read(path, MAX_FILE_BYTES) {
            Ok(content) => self.add(None, &content, true, &from),
            Err(error) => self.problems.push(format!("{from}: {error}")),
        }
    }

    /// Parses a Docker config into the pod's credentials if it is from a `secret`, or else into the node's.
    fn add(&mut self, secret: Option<&str>, content: &[u8], has_auths: bool, from: &str) {
        let ring = usize::from(secret.is_none());
        let content = match text::decode(content) {
            Ok(content) => content,
            Err(error) => return self.problems.push(format!("{from} {error}")),
        };
        let parsed = match has_auths {
            true => go_json::from_slice::<DockerConfig>(content.as_bytes(), DOCKER_CONFIG),
            false => go_json::from_slice(content.as_bytes(), AUTHS).map(|auths| DockerConfig {
                auths,
                creds_store: None,
                cred_helpers: BTreeMap::new(),
            }),
        };
        let config = match parsed {
            Ok(config) => config,
            // Report only the position of the error, because the text there may be a password.
            Err(error) => {
                let place = format!("line {}, column {}", error.line(), error.column());
                return self.problems.push(format!("{from} is not a valid Docker config ({place})"));
            }
        };
        for (registry, entry) in config.auths {
            match entry.login() {
                Ok(Some((username, password))) => {
                    let login = Login { username, password, from: from.to_owned(), secret: secret.map(str::to_owned) };
                    self.rings[ring].0.entry(normalize_key(&registry)).or_default().push(login);
                }
                Ok(None) => {}
                Err(why) => self.problems.push(format!("{from}: {registry}: {why}")),
            }
        }

        let helpers: BTreeMap<_, _> =
            config.cred_helpers.into_iter().chain(config.creds_store.map(|name| (String::new(), name))).collect();
        if ring == 1 && self.helper_policy == Helpers::Run {
            self.helpers = helpers;
        } else if !helpers.is_empty() {
            self.problems.push(format!("{from} names credential helpers, which are not supported"));
        }
    }

    /// Adds the login that a credential helper has for an image's registry.
    pub(super) fn ask_helper(&mut self, image: &Reference) {
        let server = if image.registry() == DEFAULT_DOMAIN { DEFAULT_SERVER } else { image.registry() };
        let Some(name) = self.helpers.get(server).or(self.helpers.get("")) else { return };

        match helper::ask(name, server) {
            Ok((username, password)) => {
                let login = Login { username, password, from: format!("docker-credential-{name}"), secret: None };
                self.rings[1].0.entry(normalize_key(server)).or_default().insert(0, login);
            }
            Err(problem) => self.problems.push(problem),
        }
    }

    /// Returns the logins that match an image, in the order in which to try them.
    pub(crate) fn lookup(&self, image: &Reference) -> Vec<Login> {
        let mut found: Vec<Login> = Vec::new();
        for login in self.rings.iter().flat_map(|ring| ring.lookup(image)) {
            let is_known = |known: &Login| (&known.username, &known.password) == (&login.username, &login.password);
            if !found.iter().any(is_known) {
                found.push(login.clone());
            }
        }
        found
    }

    /// Returns the logins in the pod's Secrets, for all registries and mirrors.
    pub(crate) fn pod_logins(&self) -> Vec<Login> {
        self.rings[0].0.values().flatten().cloned().collect()
    }

    /// Returns descriptions of the credentials that are unusable.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }
}

impl Ring {
    fn lookup(&self, image: &Reference) -> Vec<&Login> {
        // Reverse order, as in the kubelet, puts longer keys before their prefixes.
        let matching = self.0.iter().rev().filter(|(key, _)| key_matches(key, image.repository()));
        let found: Vec<&Login> = matching.flat_map(|(_, logins)| logins).collect();
        if found.is_empty() && image.registry() == DEFAULT_DOMAIN {
            return self.0.get(DEFAULT_REGISTRY).into_iter().flatten().collect();
        }
        found
    }
}

impl Entry {
    fn login(self) -> Result<Option<(String, String)>, &'static str> {
        if let Some(token) = self.identitytoken.filter(|token| !token.is_empty()) {
            return Ok(Some((TOKEN_USER.into(), token)));
        }

        let Some(auth) = self.auth.filter(|auth| !auth.is_empty()) else {
            let username = self.username.filter(|name| !name.is_empty());
            return Ok(username.map(|username| (username, self.password.unwrap_or_default())));
        };
        const WRONG: &str = "its `auth` is not the base64 of username:password";
        let decoded = decoded(&auth).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or(WRONG)?;
        let (username, password) = decoded.split_once(':').ok_or(WRONG)?;
        Ok(Some((username.to_owned(), password.trim_end_matches('\0').to_owned())))
    }
}

/// Decodes base64 with or without padding and line breaks.
fn decoded(text: &str) -> Option<Vec<u8>> {
    const BASE64: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

    BASE64.decode(text.split_whitespace().collect::<String>().trim_end_matches('=')).ok()
}

/// Strips the scheme and API version from a registry key: `https://registry.example.com/v1/team` →
/// `registry.example.com/team`.
fn normalize_key(registry: &str) -> String {
    let bare = ["https://", "http://"].iter().find_map(|scheme| registry.strip_prefix(scheme)).unwrap_or(registry);
    let (host, path) = bare.find('/').map_or((bare, ""), |slash| bare.split_at(slash));
    let path = match path {
        _ if path.starts_with("/v1/") || path.starts_with("/v2/") => &path[3..],
        path => path,
    };
    match path {
        "" | "/" => host.to_owned(),
        path => format!("{host}{path}"),
    }
}

/// Returns whether a key, which is a registry with an optional path prefix, matches a repository.
fn key_matches(key: &str, repository: &str) -> bool {
    let split = |text: &'_ str| text.find('/').map_or((text.len(), text.len()), |slash| (slash, slash));
    let ((key_host, key_path), (host, path)) = (split(key), split(repository));
    let ((key_host, key_port), (host, port)) = (split_port(&key[..key_host]), split_port(&repository[..host]));
    let (key_labels, labels): (Vec<&str>, Vec<&str>) = (key_host.split('.').collect(), host.split('.').collect());
    key_port == port
        && key_labels.len() == labels.len()
        && repository[path..].starts_with(&key[key_path..])
        && key_labels.iter().zip(labels).all(|(pattern, label)| glob_matches(pattern.as_bytes(), label.as_bytes()))
}

fn split_port(host: &str) -> (&str, Option<&str>) {
    match host.rsplit_once(':') {
        // The colons of an IPv6 address are inside brackets.
        Some((name, port)) if !port.ends_with(']') && (!name.contains(':') || name.ends_with(']')) => {
            (name, Some(port))
        }
        _ => (host, None),
    }
}

/// Matches a glob pattern, in which `*` matches any sequence and `?` one character. Examines each character of the text
/// at most once per star.
fn glob_matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut p, mut t) = (0, 0);
    // Position to backtrack to if the text after the last star does not match.
    let mut star: Option<(usize, usize)> = None;
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, t));
                p += 1;
            }
            Some(known) if *known == b'?' || *known == text[t] => (p, t) = (p + 1, t + 1),
            _ => match star {
                Some((at, from)) => {
                    star = Some((at, from + 1));
                    (p, t) = (at + 1, from + 1);
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|rest| *rest == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a keyring from a Secret with these entries. Each entry's user name is its registry key.
    fn ring(registries: &[&str]) -> Keyring {
        let auths: BTreeMap<_, _> = registries
            .iter()
            .map(|registry| (*registry, serde_json::json!({"username": registry, "password": "p"})))
            .collect();
        let mut ring = Keyring::default();
        ring.add_secret("key", &secret(".dockerconfigjson", &serde_json::json!({ "auths": auths }).to_string()));
        assert_eq!(ring.problems(), [""; 0]);
        ring
    }

    fn secret(key: &str, content: &str) -> Secret {
        Secret {
            type_: Some(format!("kubernetes.io/{}", &key[1..])),
            data: Some([(key.to_owned(), ByteString(content.as_bytes().to_vec()))].into()),
            ..Secret::default()
        }
    }

    fn users(ring: &Keyring, image: &str) -> Vec<String> {
        ring.lookup(&image.parse().expect(image)).into_iter().map(|login| login.username).collect()
    }

    /// Cases from upstream's `TestURLsMatch` and from its documentation.
    #[test]
    fn hosts_match_label_by_label() {
        for (key, image, expected) in [
            ("*.kubernetes.io", "prefix.kubernetes.io", true),
            ("prefix.*.io", "prefix.kubernetes.io", true),
            ("prefix.kubernetes.*", "prefix.kubernetes.io", true),
            ("*-good.kubernetes.io", "prefix-good.kubernetes.io", true),
            ("*.kubernetes.io/blah", "prefix.kubernetes.io/blah", true),
            ("prefix.*.io/foo", "prefix.kubernetes.io/foo/bar", true),
            ("prefix.kubernetes.io", "prefix.kubernetes.io", true),
            ("*.*.kubernetes.io", "prefix.kubernetes.io", false),
            ("*.kubernetes.io", "kubernetes.io", false),
            ("*.kubernetes.io", "prefix.one.kubernetes.io", false),
            ("kubernetes.io", "kubernetes.com", false),
            ("*.kubernetes.io", "one.two.kubernetes.io", false),
            ("k*.kubernetes.io", "prefix.kubernetes.io", false),
            ("kubernetes.io", "kubernetes.io:443", false),
            ("kubernetes.io:80", "kubernetes.io:443", false),
            ("kubernetes.io:443", "kubernetes.io:443", true),
            ("*.io:5000", "kubernetes.io:5000", true),
            ("registry.io/team", "registry.io/other", false),
            ("registry.io/team", "registry.io/team-two", true),
            ("[::1]:5000", "[::1]:5000", true),
            ("[::1]:5000", "[::1]:5001", false),
            ("registry.io", "registry.io/foo/bar", true),
            ("reg?stry.io", "registry.io", true),
            ("reg*stry*.io", "registry.io", true),
            ("reg*story.io", "registry.io", false),
        ] {
            // An image name needs a path.
            let image = if image.contains('/') { image.to_owned() } else { format!("{image}/image") };
            assert_eq!(!users(&ring(&[key]), &image).is_empty(), expected, "{key} for {image}");
        }
    }

    #[test]
    fn docker_registry_keys_are_normalized() {
        for (key, image) in [
            ("https://registry.io", "registry.io/image"),
            ("http://registry.io/", "registry.io/image"),
            ("https://registry.io/v1/", "registry.io/image"),
            ("https://registry.io/v2/team", "registry.io/team/image"),
            ("registry.io/v1/team", "registry.io/team/image"),
            ("https://index.docker.io/v1/", "image"),
            ("https://index.docker.io/v1/", "docker.io/team/image"),
            ("docker.io", "team/image"),
        ] {
            assert_eq!(users(&ring(&[key]), image), [key], "{key} for {image}");
        }
        assert!(users(&ring(&["https://index.docker.io/v1/"]), "ghcr.io/team/image").is_empty());
    }

    #[test]
    fn matches_are_ordered_longest_first_pod_before_node() {
        let mut ring = ring(&["registry.io", "*.io", "registry.io/team", "other.io"]);
        assert_eq!(users(&ring, "registry.io/team/image"), ["registry.io/team", "registry.io", "*.io"]);
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("config.json");
        // dXNlcjpwOnE= is user:p:q.
        std::fs::write(&file, r#"{"auths": {"registry.io/team/image": {"auth": "dXNlcjpwOnE="}}, "HttpHeaders": {}}"#)
            .expect("written");
        ring.add_file(&file);
        assert_eq!(users(&ring, "registry.io/team/image:1"), ["registry.io/team", "registry.io", "*.io", "user"]);
        let last = ring.lookup(&"registry.io/team/image".parse().expect("a name")).pop().expect("one");
        assert_eq!((last.password.as_str(), last.from), ("p:q", file.display().to_string()));
        // Duplicate credentials are tried only once.
        ring.add_file(&file);
        assert_eq!(users(&ring, "registry.io/team/image").len(), 4);
    }

    #[test]
    fn entries_are_parsed_as_upstream() {
        for (entry, login) in [
            (r#"{"auth": "dXNlcjpwYXNz"}"#, Some(("user", "pass"))),
            (r#"{"auth": "YTpi"}"#, Some(("a", "b"))),
            // Without padding, with padding, and with the trailing zeros that old Docker versions wrote.
            (r#"{"auth": "dXNlcjpw"}"#, Some(("user", "p"))),
            (r#"{"auth": "dXNlcjo"}"#, Some(("user", ""))),
            (r#"{"auth": "dXNlcjo="}"#, Some(("user", ""))),
            (r#"{"auth": "dXNlcjpwAAA="}"#, Some(("user", "p"))),
            (r#"{"username": "u", "password": "p", "email": "e@x"}"#, Some(("u", "p"))),
            (r#"{"username": "other", "auth": "dXNlcjpwYXNz"}"#, Some(("user", "pass"))),
            (r#"{"auth": "", "username": "u"}"#, Some(("u", ""))),
            (r#"{"Username": "u", "PASSWORD": "p", "auth": null}"#, Some(("u", "p"))),
            (r#"{"Auth": "dXNlcjpw\r\nYXNz\n"}"#, Some(("user", "pass"))),
            ("null", None),
            ("{}", None),
            (r#"{"identitytoken": "t"}"#, Some((TOKEN_USER, "t"))),
        ] {
            for (key, content) in [
                (".dockercfg", format!(r#"{{"registry.io": {entry}}}"#)),
                (".dockerconfigjson", format!(r#"{{"auths": {{"registry.io": {entry}}}}}"#)),
            ] {
                let mut ring = Keyring::default();
                ring.add_secret("key", &secret(key, &content));
                let found = ring.lookup(&"registry.io/image".parse().expect("a name"));
                let found = found.first().map(|login| (login.username.as_str(), login.password.as_str()));
                assert_eq!(found, login, "{content}: {:?}", ring.problems());
            }
        }
    }

    #[test]
    fn problems_do_not_leak_credentials() {
        let opaque = Secret { type_: Some("Opaque".into()), ..Secret::default() };
        let empty = Secret { type_: Some("kubernetes.io/dockerconfigjson".into()), ..Secret::default() };
        for (secret, expected) in [
            (opaque, "Secret `key` has the type `Opaque`, not kubernetes.io/dockerconfigjson"),
            (empty, "Secret `key` has no `.dockerconfigjson`"),
            (secret(".dockerconfigjson", "hunter2"), "Secret `key` is not a valid Docker config (line 1"),
            (
                secret(".dockerconfigjson", r#"{"auths": {"registry.io": {"auth": "hunter2!"}}}"#),
                "Secret `key`: registry.io: its `auth` is not the base64 of username:password",
            ),
            (secret(".dockerconfigjson", r#"{"auths": {}, "credsStore": "hunter2"}"#), "names credential helpers"),
        ] {
            let mut ring = Keyring::default();
            ring.add_secret("key", &secret);
            let [problem] = ring.problems() else { panic!("{expected}: {:?}", ring.problems()) };
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{problem}");
        }
        let mut ring = Keyring::default();
        ring.add_file(Path::new("/nowhere/config.json"));
        assert!(ring.problems()[0].starts_with("/nowhere/config.json: "), "{:?}", ring.problems());
        assert!(!format!("{:?}", self::ring(&["a.b"])).contains("\"p\""));
    }

    #[test]
    fn config_saved_on_windows_is_read() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("config.json");
        let config = "\u{feff}{\"Auths\": {\"registry.io\": {\"auth\": \"YTpi\"}}, \"credHelpers\": null}\r\n";

        for encoding in [text::Encoding::Utf8, text::Encoding::Utf16Le] {
            std::fs::write(&file, encoding.encode(config)).expect("written");
            let mut ring = Keyring::default();
            ring.add_file(&file);
            assert_eq!(users(&ring, "registry.io/image"), ["a"], "{:?}", ring.problems());
        }
    }
}
