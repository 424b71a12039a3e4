//! Dynamically linked programs from Debian packages, with the shared libraries that they need.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::Board;
use super::cpio::Archive;
use crate::debian::{self, Apt};
use crate::run::{cache_dir, output};

/// Debian packages of a board's architecture, unpacked together with the libraries that they depend on.
pub(super) struct Packages(PathBuf);

impl Packages {
    /// Returns the cached packages, or fetches them from the suite of the board's kernel.
    pub(super) fn fetch(board: &Board, names: &[&str]) -> Result<Self> {
        let (suite, architecture) = (&board.kernel.suite, &board.kernel.architecture);
        let cached = cache_dir()?.join("programs").join(format!("{}-{suite}-{architecture}", names.join("+")));
        if !cached.is_dir() {
            eprintln!("boards: fetching {} for {architecture} ({suite}; unpacked into the cache)", names.join(", "));
            let scratch = cached.with_added_extension(format!("new-{}", std::process::id()));
            let fetch = || -> Result<()> {
                let (apt, files) = (Apt::new(&scratch, suite, Some(architecture))?, scratch.join("files"));
                let is_needed =
                    |name: &&String| names.contains(&name.as_str()) || name.starts_with("lib") || *name == "zlib1g";
                for name in apt.with_dependencies(names)?.iter().filter(is_needed) {
                    apt.unpack(name, &files)?;
                }
                Ok(fs::rename(files, &cached)?)
            };
            let fetched = fetch();
            let _ = fs::remove_dir_all(&scratch);
            fetched?;
        }
        Ok(Self(cached))
    }

    /// Reads a file such as `sbin/iw`, which Debian may have moved below `usr`.
    pub(super) fn read(&self, path: &str) -> Result<Vec<u8>> {
        let file = self.find(path)?;
        fs::read(&file).with_context(|| format!("{}", file.display()))
    }

    fn find(&self, path: &str) -> Result<PathBuf> {
        let found = [self.0.join(path), self.0.join("usr").join(path)].into_iter().find(|file| file.is_file());
        found.with_context(|| {
            format!("{}: contains no {path}; remove the directory to fetch it again", self.0.display())
        })
    }

    /// Adds a program at `path`, and its shared libraries and the dynamic linker in `/lib`.
    pub(super) fn add_program(&self, archive: &mut Archive, path: &str) -> Result<()> {
        archive.file(path, 0o755, self.read(path)?);
        let (mut pending, mut added) = (needed(&self.find(path)?)?, BTreeSet::new());
        while let Some(name) = pending.pop() {
            if added.insert(name.clone()) {
                let library = self.library(&name)?;
                pending.extend(needed(&library)?);
                archive.file(&format!("lib/{name}"), 0o755, fs::read(library)?);
            }
        }
        Ok(())
    }

    /// Adds the licence of each package.
    pub(super) fn add_licences(&self, archive: &mut Archive) -> Result<()> {
        for entry in self.0.join("usr/share/doc").read_dir()? {
            let path = format!("usr/share/doc/{}/copyright", entry?.file_name().display());
            // The directory of some packages is a symlink to that of a package without code.
            if let Ok(text) = fs::read(self.0.join(&path)) {
                archive.file(&path, 0o644, text);
            }
        }
        Ok(())
    }

    /// Finds a library in a directory such as `lib/aarch64-linux-gnu`.
    fn library(&self, name: &str) -> Result<PathBuf> {
        let directories = ["lib", "usr/lib"].into_iter().filter_map(|dir| self.0.join(dir).read_dir().ok()).flatten();
        let found = directories.flatten().map(|dir| dir.path().join(name)).find(|file| file.is_file());
        found.with_context(|| format!("{}: contains no library {name}", self.0.display()))
    }
}

/// Returns the names of the shared libraries that an ELF file needs. The C library needs the dynamic linker.
fn needed(file: &Path) -> Result<Vec<String>> {
    let mut readelf = debian::program("readelf", "binutils")?;
    let listing = output(readelf.env("LC_ALL", "C").arg("--dynamic").arg(file))?;
    let name = |line: &str| Some(line.split_once("Shared library: [")?.1.strip_suffix(']')?.to_owned());
    Ok(listing.lines().filter_map(name).collect())
}
