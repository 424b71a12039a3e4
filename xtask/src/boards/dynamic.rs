//! Dynamically linked programs from Debian packages, with the shared libraries that they need.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use husk_card::Archive;

use crate::debian::{self, Deb, Request};
use crate::run::output;

/// Debian packages with the libraries that they depend on, and the directory in which each is unpacked.
pub(super) struct Packages(Vec<(Deb, PathBuf)>);

/// A file in one of the [`Packages`].
pub(super) struct File<'a> {
    pub(super) deb: &'a Deb,
    path: PathBuf,
}

impl File<'_> {
    pub(super) fn read(&self) -> Result<Vec<u8>> {
        fs::read(&self.path).with_context(|| format!("cannot read {}", self.path.display()))
    }
}

impl Packages {
    pub(super) fn fetch(request: &Request) -> Result<Self> {
        let unpacked = debian::fetch(request)?.into_iter().map(|deb| deb.files().map(|dir| (deb, dir)));
        unpacked.collect::<Result<_>>().map(Self)
    }

    /// Finds a file such as `sbin/iw`, which Debian may have moved below `usr`.
    pub(super) fn find(&self, path: &str) -> Result<File<'_>> {
        self.search(path, |dir| vec![dir.join(path), dir.join("usr").join(path)])
    }

    /// Adds a program at `path`, and its shared libraries and the dynamic linker in `/lib`.
    pub(super) fn add_program(&self, archive: &mut Archive, path: &str) -> Result<()> {
        for (path, file) in self.with_libraries(path)? {
            archive.file(&path, 0o755, file.read()?);
        }
        Ok(())
    }

    /// Returns a program and the libraries that it loads, by their paths in an image.
    pub(super) fn with_libraries(&self, path: &str) -> Result<BTreeMap<String, File<'_>>> {
        let program = self.find(path)?;
        let mut pending = needed(&program.path)?;
        let mut files = BTreeMap::from([(path.to_owned(), program)]);
        while let Some(name) = pending.pop() {
            if let Entry::Vacant(entry) = files.entry(format!("lib/{name}")) {
                pending.extend(needed(&entry.insert(self.library(&name)?).path)?);
            }
        }
        Ok(files)
    }

    /// Finds a library in a directory such as `lib/aarch64-linux-gnu`.
    fn library(&self, name: &str) -> Result<File<'_>> {
        self.search(name, |root| {
            let entries = ["lib", "usr/lib"].into_iter().filter_map(|dir| root.join(dir).read_dir().ok()).flatten();
            entries.flatten().map(|dir| dir.path().join(name)).collect()
        })
    }

    /// Returns the first of the candidate paths that exists in any package.
    fn search(&self, name: &str, candidates: impl Fn(&Path) -> Vec<PathBuf>) -> Result<File<'_>> {
        let mut files =
            self.0.iter().flat_map(|(deb, dir)| candidates(dir).into_iter().map(move |path| File { deb, path }));
        files.find(|file| file.path.is_file()).with_context(|| {
            let names: Vec<_> = self.0.iter().map(|(deb, _)| deb.package.name.as_str()).collect();
            format!("{name} is in none of the packages {}; check whether Debian has moved it", names.join(", "))
        })
    }
}

/// Returns the names of the shared libraries that an ELF file needs. The C library needs the dynamic linker.
fn needed(file: &Path) -> Result<Vec<String>> {
    let mut readelf = debian::program("readelf", "binutils")?;
    let listing = output(readelf.env("LC_ALL", "C").arg("--dynamic").arg(file))?;
    let name = |line: &str| Some(line.split_once("Shared library: [")?.1.strip_suffix(']')?.to_owned());
    Ok(listing.lines().filter_map(name).collect())
}
