//! Finds Debian's archive and its security archive, in the environment or in the host's apt sources.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};

/// The suffix of a suite with newer versions of some packages.
pub(super) const BACKPORTS: &str = "-backports";
const MIRROR: &str = "HUSK_DEBIAN_MIRROR";
const SECURITY_MIRROR: &str = "HUSK_DEBIAN_SECURITY_MIRROR";
const KEYRING: &str = "HUSK_DEBIAN_KEYRING";
/// The file that the package `debian-archive-keyring` installs, on Ubuntu too.
const DEFAULT_KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// The two archives of Debian, each as the start of a `sources.list` line: `deb [OPTIONS] URI`.
pub(super) struct Mirrors {
    pub(super) main: String,
    pub(super) security: String,
}

impl Mirrors {
    pub(super) fn find() -> Result<Self> {
        Ok(Self { main: debian_mirror(MIRROR, "")?, security: debian_mirror(SECURITY_MIRROR, "-security")? })
    }

    /// Returns a `sources.list` with the packages and the firmware of a suite, and their security updates. Backports
    /// include the suite that they extend.
    pub(super) fn list(&self, suite: &str) -> String {
        const COMPONENTS: &str = "main non-free-firmware";
        // Unstable has no security archive.
        if suite == super::NEWER_SUITE {
            return format!("{} {suite} {COMPONENTS}\n", self.main);
        }

        if let Some(base) = suite.strip_suffix(BACKPORTS) {
            return format!("{}{} {suite} {COMPONENTS}\n", self.list(base), self.main);
        }

        format!("{} {suite} {COMPONENTS}\n{} {suite}-security {COMPONENTS}\n", self.main, self.security)
    }
}

/// Returns a `sources.list` for one component of the host's own suite or of a Debian suite.
pub(super) fn list(suite: &str, component: &str) -> Result<String> {
    let own = host_suite().filter(|host| host == suite).and_then(|host| host_mirror(&host));
    let mirror = own.map_or_else(|| debian_mirror(MIRROR, ""), Ok)?;
    Ok(format!("{mirror} {suite} {component}\n"))
}

/// Returns the host's suite, such as `bookworm`.
pub(super) fn host_suite() -> Option<String> {
    os_release("VERSION_CODENAME")
}

/// Returns a field of `/etc/os-release`.
pub(super) fn os_release(field: &str) -> Option<String> {
    let release = fs::read_to_string("/etc/os-release").ok()?;
    let value = release.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix('='))?;
    Some(value.trim_matches('"').to_owned())
}

/// Returns the mirror that `variable` names, or the one that serves the host's suite with `suffix`.
fn debian_mirror(variable: &str, suffix: &str) -> Result<String> {
    if let Some(uri) = env::var(variable).ok().filter(|uri| !uri.is_empty()) {
        let keyring = std::path::absolute(env::var_os(KEYRING).unwrap_or_else(|| DEFAULT_KEYRING.into()))?;
        return signed_mirror(&uri, &keyring);
    }

    // The mirror of a derivative, such as Ubuntu, has none of Debian's suites.
    let suite = host_suite().filter(|_| os_release("ID").as_deref() == Some("debian"));
    suite.and_then(|suite| host_mirror(&format!("{suite}{suffix}"))).with_context(|| {
        format!(
            "the apt sources of this machine do not include Debian's archive and its security archive; set {MIRROR} \
             and {SECURITY_MIRROR} to their URLs, and install the package debian-archive-keyring"
        )
    })
}

fn signed_mirror(uri: &str, keyring: &Path) -> Result<String> {
    ensure!(
        keyring.is_file(),
        "{}: Debian's keyring is missing; install the package debian-archive-keyring, or set {KEYRING} to its file",
        keyring.display()
    );
    Ok(format!("deb [signed-by={}] {uri}", keyring.display()))
}

/// Returns the mirror from which the host installs a suite.
fn host_mirror(suite: &str) -> Option<String> {
    let parts = fs::read_dir("/etc/apt/sources.list.d").into_iter().flatten().flatten();
    let mut files: Vec<_> = parts.map(|entry| entry.path()).collect();
    files.sort();

    std::iter::once(PathBuf::from("/etc/apt/sources.list")).chain(files).find_map(|file| {
        let text = fs::read_to_string(&file).ok()?;
        match file.extension()?.to_str()? {
            "list" => from_one_line_style(&text, suite),
            "sources" => from_deb822_style(&text, suite),
            _ => None,
        }
    })
}

/// Searches sources in the format `deb [options] URI SUITE COMPONENT…`.
fn from_one_line_style(text: &str, suite: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let rest = line.trim().strip_prefix("deb ")?.trim();
        let (options, rest) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')).unwrap_or(("", rest));
        // A restriction to the host's architecture would hide the packages of the boards.
        let options: Vec<_> = options.split_whitespace().filter(|option| !option.starts_with("arch")).collect();
        let options = if options.is_empty() { String::new() } else { format!("[{}] ", options.join(" ")) };

        let mut words = rest.split_whitespace();
        let uri = words.next()?;
        (words.next()? == suite && words.any(|component| component == "main")).then(|| format!("deb {options}{uri}"))
    })
}

/// Searches sources in the deb822 format: paragraphs of `Field: value` lines.
fn from_deb822_style(text: &str, suite: &str) -> Option<String> {
    text.split("\n\n").find_map(|paragraph| {
        let field = |name| super::field(paragraph, name);
        let has = |name, word: &str| field(name).is_some_and(|value| value.split_whitespace().any(|w| w == word));
        if !has("Types", "deb") || !has("Suites", suite) || !has("Components", "main") || has("Enabled", "no") {
            return None;
        }

        let uri = field("URIs")?.split_whitespace().next()?;
        // An inline key, which starts with an empty line, cannot be expressed in the one-line format.
        let key = field("Signed-By").filter(|key| key.starts_with('/'));
        let options = key.map(|key| format!("[signed-by={key}] ")).unwrap_or_default();
        Some(format!("deb {options}{uri}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_sources_give_both_mirrors() {
        let text = "# a comment\ndeb mirror:/x bookworm-security main\n\
                    deb [arch=amd64 signed-by=/key] mirror:/debian bookworm main non-free\n";
        assert_eq!(from_one_line_style(text, "bookworm").as_deref(), Some("deb [signed-by=/key] mirror:/debian"));
        assert_eq!(from_one_line_style(text, "bookworm-security").as_deref(), Some("deb mirror:/x"));
        assert_eq!(from_one_line_style(text, "trixie"), None);
    }

    #[test]
    fn deb822_paragraphs_are_parsed_separately() {
        let text = "Types: deb\nURIs: mirror:/security\nSuites: bookworm-security\nComponents: main\n\n\
                    Types: deb\n# a comment\nURIs: mirror:/debian\nSuites: bookworm bookworm-updates\nComponents: main\n\
                    Signed-By: /key.gpg\n";
        assert_eq!(from_deb822_style(text, "bookworm").as_deref(), Some("deb [signed-by=/key.gpg] mirror:/debian"));
        assert_eq!(from_deb822_style(text, "bookworm-security").as_deref(), Some("deb mirror:/security"));
    }

    #[test]
    fn configured_mirror_needs_the_keyring() {
        let error = signed_mirror("mirror:/debian", Path::new("/missing.gpg")).expect_err("no keyring");
        assert!(error.to_string().contains("install the package debian-archive-keyring"), "{error}");
    }
}
