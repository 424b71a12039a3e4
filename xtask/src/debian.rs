//! Unpacks single Debian packages of any suite, for tools that rustup does not provide.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

pub(crate) use crate::packages::{install, program};
use crate::run::{output, run, which};

/// Debian's security updates include a recent Rust compiler for Firefox, with the sources of the standard library.
pub(crate) const RUST_PACKAGES: &[&str] = &["rustc-web", "cargo-web", "rust-web-src"];

/// The suite whose wasi-libc supports WASI preview 2, and has every function that Rust's standard library calls.
const NEWER_SUITE: &str = "sid";

/// Returns whether this is a Debian-based system with apt.
pub(crate) fn is_debian() -> bool {
    Path::new("/etc/debian_version").exists() && which("apt-get").is_some()
}

/// Unpacks wasi-libc from a newer suite, without installing it, and returns the directory that has a
/// subdirectory of libraries for each target.
pub(crate) fn newer_wasi_libc(scratch: &Path) -> Result<PathBuf> {
    eprintln!("setup: fetching a newer wasi-libc ({NEWER_SUITE}; unpacked into the cache, not installed)");
    let apt = Apt::new(scratch, NEWER_SUITE, None)?;
    let unpacked = scratch.join("unpacked");
    apt.unpack("wasi-libc", &unpacked)?;
    Ok(unpacked.join("usr/lib"))
}

/// Atomically unpacks a package into a directory, without installing it. `suite` defaults to the host's.
pub(crate) fn unpack(package: &str, suite: Option<&str>, component: &str, into: &Path) -> Result<()> {
    if !is_debian() {
        bail!("this is not a Debian-based system");
    }
    let suite = suite.map(str::to_owned).or_else(host_suite).context("/etc/os-release names no suite")?;
    let scratch = into.with_extension(format!("new-{}", std::process::id()));
    let outcome = (|| {
        fs::create_dir_all(&scratch)?;
        let (lists, files) = (scratch.join("apt"), scratch.join("files"));
        Apt::with_component(&lists, &suite, component, None)?.unpack(package, &files)?;
        if into.exists() {
            fs::remove_dir_all(into)?;
        }
        Ok(fs::rename(files, into)?)
    })();
    let _ = fs::remove_dir_all(&scratch);
    outcome
}

/// A private `apt` state in a directory, for unpacking packages of another suite or architecture. The mirror is always
/// taken from the host's own sources.
pub(crate) struct Apt<'a> {
    dir: &'a Path,
    suite: &'a str,
    options: Vec<String>,
}

impl<'a> Apt<'a> {
    /// Downloads the package lists of a suite.
    pub(crate) fn new(dir: &'a Path, suite: &'a str, architecture: Option<&str>) -> Result<Self> {
        Self::with_component(dir, suite, "main", architecture)
    }

    fn with_component(dir: &'a Path, suite: &'a str, component: &str, architecture: Option<&str>) -> Result<Self> {
        let source = source_of(suite).context("no entry for Debian itself was found among the apt sources")?;
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::create_dir_all(dir.join("archives/partial"))?;
        fs::write(dir.join("status"), "")?;
        fs::write(dir.join("private.list"), format!("{source} {component}\n"))?;
        let option = |name: &str, path: &str| format!("{name}={}", dir.join(path).display());
        let mut options = vec![
            option("Dir::Etc::SourceList", "private.list"),
            "Dir::Etc::SourceParts=/dev/null".to_owned(),
            "Dir::Etc::PreferencesParts=/dev/null".to_owned(),
            option("Dir::State::Lists", "lists"),
            option("Dir::State::Status", "status"),
            option("Dir::Cache", ""),
            option("Dir::Cache::Archives", "archives"),
            "APT::Sandbox::User=root".to_owned(),
            "Acquire::Languages=none".to_owned(),
        ];
        if let Some(architecture) = architecture {
            options.push(format!("APT::Architecture={architecture}"));
            options.push(format!("APT::Architectures={architecture}"));
        }
        let apt = Self { dir, suite, options };
        apt.run(&["-qq", "update"])?;
        Ok(apt)
    }

    /// Resolves a metapackage to its dependency that starts with `prefix`, such as `linux-image-arm64` to the latest
    /// kernel.
    pub(crate) fn resolve_metapackage(&self, package: &str, prefix: &str) -> Result<String> {
        let mut command = Command::new("apt-cache");
        command.current_dir(self.dir).args(self.options()).args(["depends", "--important", package]);
        let depends = output(&mut command)?;
        let names = depends.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
        let found = names.map(str::trim).find(|name| name.starts_with(prefix));
        found.map(str::to_owned).with_context(|| format!("{package} of {} depends on no {prefix}…", self.suite))
    }

    /// Returns the packages that installing these on an empty system would bring.
    pub(crate) fn with_dependencies(&self, packages: &[&str]) -> Result<Vec<String>> {
        let mut command = Command::new("apt-get");
        command.current_dir(self.dir).args(self.options()).args(["--simulate", "--no-install-recommends", "install"]);
        let actions = output(command.args(packages))?;
        Ok(actions.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).map(Into::into).collect())
    }

    /// Downloads a package and unpacks it into a directory.
    pub(crate) fn unpack(&self, package: &str, into: &Path) -> Result<()> {
        self.run(&["-qq", "download", package])?;
        let archive = (self.dir.read_dir()?.flatten().map(|entry| entry.path()))
            .find(|path| {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                name.starts_with(&format!("{package}_")) && name.ends_with(".deb")
            })
            .context("apt-get downloaded no package")?;
        run(Command::new("dpkg-deb").arg("-x").arg(&archive).arg(into))?;
        Ok(fs::remove_file(archive)?)
    }

    fn options(&self) -> impl Iterator<Item = &str> {
        self.options.iter().flat_map(|option| ["-o", option])
    }

    fn run(&self, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new("apt-get");
        let status = command.current_dir(self.dir).args(self.options()).args(arguments).status();
        if !status.is_ok_and(|status| status.success()) {
            bail!("`apt-get {}` failed for {}. Is there a network?", arguments.join(" "), self.suite);
        }
        Ok(())
    }
}

/// Returns the host's suite, such as `bookworm`.
fn host_suite() -> Option<String> {
    let release = fs::read_to_string("/etc/os-release").ok()?;
    Some(release.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME="))?.trim_matches('"').to_owned())
}

/// Returns the host's Debian source as a `sources.list` line for another suite, without the component.
fn source_of(new_suite: &str) -> Option<String> {
    let suite = host_suite()?;
    let parts = fs::read_dir("/etc/apt/sources.list.d").ok();
    let parts = parts.into_iter().flatten().flatten().map(|entry| entry.path());
    std::iter::once(PathBuf::from("/etc/apt/sources.list")).chain(parts).find_map(|file| {
        let text = fs::read_to_string(&file).ok()?;
        match file.extension()?.to_str()? {
            "list" => from_one_line_style(&text, &suite, new_suite),
            "sources" => from_deb822_style(&text, &suite, new_suite),
            _ => None,
        }
    })
}

/// Searches sources in the format `deb [options] URI SUITE COMPONENT…`.
fn from_one_line_style(text: &str, suite: &str, new_suite: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let rest = line.trim().strip_prefix("deb ")?.trim();
        let (options, rest) = match rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((options, rest)) => (format!("[{options}] "), rest),
            None => (String::new(), rest),
        };
        let mut words = rest.split_whitespace();
        let (uri, line_suite) = (words.next()?, words.next()?);
        (line_suite == suite && words.any(|component| component == "main"))
            .then(|| format!("deb {options}{uri} {new_suite}"))
    })
}

/// Searches sources in the deb822 format: paragraphs of `Field: value` lines.
fn from_deb822_style(text: &str, suite: &str, new_suite: &str) -> Option<String> {
    text.split("\n\n").find_map(|paragraph| {
        let field =
            |name: &str| paragraph.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()));
        let has = |name, word: &str| field(name).is_some_and(|value| value.split_whitespace().any(|w| w == word));
        if !has("Types", "deb") || !has("Suites", suite) || !has("Components", "main") {
            return None;
        }
        let uri = field("URIs")?.split_whitespace().next()?;
        // An inline key, which starts with an empty line, cannot be expressed in the one-line format.
        let key = field("Signed-By").filter(|key| key.starts_with('/'));
        let options = key.map(|key| format!("[signed-by={key}] ")).unwrap_or_default();
        Some(format!("deb {options}{uri} {new_suite}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_suite_uses_the_host_mirror() {
        let line = "# a comment\ndeb mirror:/x bookworm-security main\ndeb [arch=amd64] mirror:/debian bookworm main non-free\n";
        let expected = "deb [arch=amd64] mirror:/debian sid";
        assert_eq!(from_one_line_style(line, "bookworm", "sid").as_deref(), Some(expected));
        assert_eq!(from_one_line_style("deb mirror:/other stable main", "bookworm", "sid"), None);
    }

    #[test]
    fn deb822_paragraphs_are_parsed_separately() {
        let text = "Types: deb\nURIs: mirror:/security\nSuites: bookworm-security\nComponents: main\n\n\
                    Types: deb\n# a comment\nURIs: mirror:/debian\nSuites: bookworm bookworm-updates\nComponents: main\n\
                    Signed-By: /usr/share/keyrings/key.gpg\n";
        let expected = "deb [signed-by=/usr/share/keyrings/key.gpg] mirror:/debian sid";
        assert_eq!(from_deb822_style(text, "bookworm", "sid").as_deref(), Some(expected));
    }
}
