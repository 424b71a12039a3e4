//! Installs the toolchains for the guests in `examples/languages` into the cache.
//!
//! Each function returns the directories to add to `PATH`. Their names include the versions, so that a new version is
//! installed next to the old one.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{conda, python_environment};
use crate::run::{cache_dir, run};

/// This variant of the package needs no C compiler.
const GO: &str = "go-nocgo=1.26.3";
const NODE: &str = "nodejs=26.10.0";

pub(crate) fn go() -> Result<Vec<PathBuf>> {
    Ok(vec![from_conda(GO)?])
}

pub(crate) fn python_packages(example: &Path) -> Result<Vec<PathBuf>> {
    Ok(vec![from_pip(example, |_| Ok(()))?])
}

pub(crate) fn zig(example: &Path) -> Result<Vec<PathBuf>> {
    Ok(vec![from_pip(example, |programs| Ok(symlink("python-zig", programs.join("zig"))?))?])
}

/// Installs Node.js and the packages in the lock file of a directory.
pub(crate) fn npm_packages(example: &Path) -> Result<Vec<PathBuf>> {
    let node = from_conda(NODE)?;
    let files = ["package.json", "package-lock.json"];
    let mut hasher = DefaultHasher::new();
    for name in files {
        read(&example.join(name))?.hash(&mut hasher);
    }
    let packages = install_once(&format!("npm-{:016x}", hasher.finish()), |dir| {
        eprintln!("setup: installing the npm packages of {} into {}", example.display(), dir.display());
        fs::create_dir_all(dir)?;
        for name in files {
            fs::copy(example.join(name), dir.join(name))?;
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths(std::iter::once(node.clone()).chain(std::env::split_paths(&path)))?;
        let mut npm = Command::new(node.join("npm"));
        run(npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).env("PATH", path).current_dir(dir))
    })?;
    Ok(vec![node, packages.join("node_modules/.bin")])
}

/// Makes the npm packages of a toolchain, if it has any, available to `npx` in a directory.
pub(crate) fn link_node_modules(programs: &[PathBuf], dir: &Path) -> Result<()> {
    match programs.iter().filter_map(|path| path.parent()).find(|path| path.ends_with("node_modules")) {
        Some(modules) => symlink(modules, dir.join("node_modules")).context("could not link node_modules"),
        None => Ok(()),
    }
}

fn from_conda(package: &str) -> Result<PathBuf> {
    Ok(install_once(&package.replace('=', "-"), |prefix| conda::create(prefix, package))?.join("bin"))
}

/// Installs the example's `requirements.txt`, and then calls `finish` with the directory of the programs.
fn from_pip(example: &Path, finish: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let text = read(&example.join("requirements.txt"))?;
    let requirements: Vec<&str> = text.lines().collect();
    let name = format!("python-{}", requirements.join("-").replace("==", "-"));
    let install = |dir: &Path| python_environment(dir, &requirements).and_then(|()| finish(&dir.join("bin")));
    Ok(install_once(&name, install)?.join("bin"))
}

/// Returns a directory in the cache, after calling `install` with it unless an earlier call has succeeded.
fn install_once(name: &str, install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let dir = cache_dir()?.join(name);
    let marker = dir.join(".installed");
    if !marker.exists() {
        if dir.exists() {
            fs::remove_dir_all(&dir).with_context(|| format!("could not remove {}", dir.display()))?;
        }
        install(&dir).with_context(|| format!("could not install {}", dir.display()))?;
        fs::write(&marker, "").with_context(|| format!("could not write {}", marker.display()))?;
    }
    Ok(dir)
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("could not read {}", file.display()))
}
