//! A board's kernel: a Debian kernel package, unpacked into the cache.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use super::{Board, packages};
use crate::debian::{self, Content, Deb, Request};
use crate::run::output;

/// An unpacked kernel package.
pub(super) struct Unpacked {
    /// Package name, such as `linux-image-6.1.0-50-arm64`.
    pub(super) name: String,
    dir: PathBuf,
    deb: Deb,
}

/// Returns the request for a board's kernel and its headers.
pub(super) fn request(board: &Board) -> Request {
    packages::request(board, Content::Kernel(board.kernel.package.clone()))
}

/// Returns the locked kernel of a board.
pub(super) fn fetch(board: &Board) -> Result<Unpacked> {
    let image = debian::fetch_one(&request(board))?;
    Ok(Unpacked { dir: image.files()?, name: image.package.name.clone(), deb: image })
}

impl Unpacked {
    /// Returns the path of the kernel image.
    pub(super) fn image(&self) -> Result<PathBuf> {
        let boot = self.dir.join("boot");
        let entries = boot.read_dir().with_context(|| format!("{}", boot.display()))?;
        let found = entries.flatten().map(|entry| entry.path()).find(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with("vmlinu")
        });
        found.with_context(|| format!("{}: contains no kernel image", boot.display()))
    }

    /// Returns the path of one of the kernel's device trees.
    pub(super) fn device_tree(&self, path: &str) -> PathBuf {
        self.dir.join("usr/lib").join(&self.name).join(path)
    }

    /// Returns a directory with the modules and the index files of `depmod`, which the package does not contain.
    pub(super) fn indexed_modules(&self) -> Result<PathBuf> {
        let release = self.name.trim_start_matches("linux-image-");
        let relative = Path::new("lib/modules").join(release);
        let own = [self.dir.join(&relative), self.dir.join("usr").join(&relative)].into_iter().find(|dir| dir.is_dir());
        let own = own.with_context(|| format!("{}: contains no modules", self.name))?;

        let indexed = self.deb.derive("indexed", |new, _| {
            fs::create_dir_all(new.join(&relative))?;
            for entry in own.read_dir()? {
                let name = entry?.file_name();
                std::os::unix::fs::symlink(own.join(&name), new.join(&relative).join(name))?;
            }
            output(debian::program("depmod", "kmod")?.arg("--basedir").arg(new).arg(release)).map(drop)
        })?;
        Ok(indexed.join(relative))
    }

    /// Returns the named modules and their dependencies, uncompressed and in load order.
    pub(super) fn modules(&self, wanted: &[&str]) -> Result<Vec<(String, Vec<u8>)>> {
        let mut paths = Vec::new();
        for root in ["lib/modules", "usr/lib/modules"] {
            collect(&self.dir.join(root), &mut paths)?;
        }
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        for name in wanted {
            self.add(name, &paths, &mut seen, &mut found, true)?;
        }
        Ok(found)
    }

    fn add(
        &self,
        name: &str,
        paths: &[PathBuf],
        seen: &mut BTreeSet<String>,
        found: &mut Vec<(String, Vec<u8>)>,
        is_wanted: bool,
    ) -> Result<()> {
        if !seen.insert(normalize(name)) {
            return Ok(());
        }
        let Some(path) = paths.iter().find(|path| module_name(path) == normalize(name)) else {
            // A built-in module has no file. A dependency that is really missing shows up when the board boots.
            if is_wanted && !self.is_built_in(name) {
                bail!("{}: module {name} is neither loadable nor built in", self.name);
            }
            return Ok(());
        };
        let content = read(path)?;
        for needed in dependencies(&content) {
            self.add(&needed, paths, seen, found, false)?;
        }
        found.push((format!("{}.ko", normalize(name)), content));
        Ok(())
    }

    fn is_built_in(&self, name: &str) -> bool {
        ["lib/modules", "usr/lib/modules"].iter().any(|root| {
            let Ok(releases) = self.dir.join(root).read_dir() else { return false };
            releases.flatten().any(|release| {
                let list = fs::read_to_string(release.path().join("modules.builtin")).unwrap_or_default();
                list.lines().any(|line| module_name(Path::new(line)) == normalize(name))
            })
        })
    }
}

/// Normalizes a module name: file names use `gpio-keys`, other places `gpio_keys`.
fn normalize(name: &str) -> String {
    name.replace('-', "_")
}

fn module_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    normalize(name.split(".ko").next().unwrap_or_default())
}

fn collect(dir: &Path, paths: &mut Vec<PathBuf>) -> Result<()> {
    let Ok(entries) = dir.read_dir() else { return Ok(()) };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() && !path.is_symlink() {
            collect(&path, paths)?;
        } else if path.file_name().is_some_and(|name| name.to_string_lossy().contains(".ko")) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(())
}

/// Reads a module and decompresses it, because init has no decompressor.
fn read(path: &Path) -> Result<Vec<u8>> {
    if path.extension().is_none_or(|extension| extension != "xz") {
        return fs::read(path).with_context(|| format!("{}", path.display()));
    }
    let mut xz = Command::new("xz")
        .arg("-dc")
        .arg(path)
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot run xz: install xz-utils")?;
    let mut content = Vec::new();
    if let Some(mut stdout) = xz.stdout.take() {
        stdout.read_to_end(&mut content)?;
    }
    if !xz.wait()?.success() {
        bail!("{}: xz could not decompress it", path.display());
    }
    Ok(content)
}

/// Returns a module's dependencies, from the `depends=a,b` entry among its NUL-terminated modinfo strings.
fn dependencies(module: &[u8]) -> Vec<String> {
    const MARK: &[u8] = b"\0depends=";
    let Some(at) = module.windows(MARK.len()).position(|window| window == MARK) else { return Vec::new() };
    let rest = &module[at + MARK.len()..];
    let list = &rest[..rest.iter().position(|byte| *byte == 0).unwrap_or(0)];
    let list = String::from_utf8_lossy(list);
    list.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_dependencies_are_parsed() {
        assert_eq!(dependencies(b"\x7fELF\0license=GPL\0depends=jbd2,mbcache\0name=ext4\0"), ["jbd2", "mbcache"]);
        assert!(dependencies(b"\x7fELF\0depends=\0name=jbd2\0").is_empty());
        assert!(dependencies(b"\x7fELF").is_empty());
        assert_eq!(module_name(Path::new("kernel/drivers/gpio-keys.ko.xz")), "gpio_keys");
    }
}
