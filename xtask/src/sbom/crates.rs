//! The crates that are linked into a program.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::Deserialize;

use super::licenses::{self, Text};
use super::{Component, Inventory, Kind, purl};
use crate::run::{cargo, output, root};
use crate::toolchain::WASIP2;

/// A Cargo package that is built as a program.
#[derive(Clone, Copy)]
pub(crate) struct Program<'a> {
    pub(crate) package: &'a str,
    pub(crate) features: Features<'a>,
}

/// The Cargo features of a [`Program`].
#[derive(Clone, Copy)]
pub(crate) enum Features<'a> {
    Default,
    /// A comma-separated list, without the default features.
    Only(&'a str),
}

/// The parts of `cargo metadata` that are used.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Crate>,
}

#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    /// `None` for Husk's own crates.
    source: Option<String>,
    license: Option<String>,
    authors: Vec<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
}

/// The parts of a `Cargo.lock` that are used.
#[derive(Deserialize)]
struct CargoLock {
    package: Vec<LockedCrate>,
}

#[derive(Deserialize)]
struct LockedCrate {
    name: String,
    version: String,
    checksum: Option<String>,
}

impl Inventory {
    /// Adds programs of the workspace of `manifest`, and the crates that are linked into them for `target`.
    pub(crate) fn add_programs(&mut self, manifest: &Path, target: &str, programs: &[Program]) -> Result<()> {
        let mut known = available(manifest, target)?;
        let mut embeds_guests = false;
        for program in programs {
            let tree = tree(manifest, target, program)?;
            self.add_tree(&tree, &mut known)?;
            embeds_guests |= tree.lines().next().is_some_and(|root| root.contains("builtin-images"));
        }

        if embeds_guests { self.add_builtin_guests() } else { Ok(()) }
    }

    fn add_builtin_guests(&mut self) -> Result<()> {
        let program = |package| Program { package, features: Features::Default };
        let guests: Vec<_> = crate::guests::BUILT_IN.lines().map(program).collect();
        self.add_programs(&root().join("examples/guests/Cargo.toml"), WASIP2, &guests)?;
        self.add_wasi_libc()
    }

    /// Adds the crates of a [`tree`], which it takes from `known`.
    fn add_tree(&mut self, tree: &str, known: &mut BTreeMap<String, (Crate, Option<String>)>) -> Result<()> {
        let mut ancestors: Vec<String> = Vec::new();
        for line in tree.lines() {
            let (depth, id) =
                parse_line(line).with_context(|| format!("cargo tree printed the unknown line `{line}`"))?;
            if !self.components.contains_key(&id) {
                let (found, checksum) = known.remove(&id).with_context(|| format!("cargo metadata omits {id}"))?;
                self.components.insert(id.clone(), found.into_component(depth, checksum)?);
            }

            ancestors.truncate(depth);
            match ancestors.last().and_then(|parent| self.components.get_mut(parent)) {
                Some(parent) => parent.dependencies.insert(id.clone()),
                None => self.direct.insert(id.clone()),
            };
            ancestors.push(id);
        }
        Ok(())
    }
}

/// A crate that is linked into a program.
pub(crate) struct LinkedCrate {
    /// The crate's directory, if it is one of Husk's own.
    pub(crate) directory: Option<PathBuf>,
    /// The enabled Cargo features.
    pub(crate) features: Vec<String>,
}

/// Returns the crates of a program of the main workspace by package URL.
pub(crate) fn linked_crates(target: &str, program: &Program) -> Result<BTreeMap<String, LinkedCrate>> {
    let entry = |line: &str| {
        let (_, id) = parse_line(line).with_context(|| format!("cargo tree printed the unknown line `{line}`"))?;
        let source = line.split_once(" (").and_then(|(_, rest)| rest.rsplit_once(")|"));
        let directory = source.map(|(dir, _)| PathBuf::from(dir)).filter(|dir| dir.is_absolute());

        // Cargo appends ` (*)` to a crate that it has already listed.
        let features = line.trim_end_matches(" (*)").rsplit('|').next().unwrap_or_default();
        Ok((id, LinkedCrate { directory, features: features.split_terminator(',').map(str::to_owned).collect() }))
    };
    tree(&root().join("Cargo.toml"), target, program)?.lines().map(entry).collect()
}

impl Crate {
    fn into_component(self, depth: usize, sha256: Option<String>) -> Result<Component> {
        let license = self.license.as_deref().map(licenses::normalize);
        let texts =
            self.texts(license.as_deref()).with_context(|| format!("the crate {} {}", self.name, self.version))?;
        let origin = match (&self.source, self.repository) {
            (None, _) => "Husk's repository".to_owned(),
            (Some(_), Some(repository)) => repository,
            (Some(_), None) => format!("the crate {}", self.name),
        };

        Ok(Component {
            kind: if depth == 0 { Kind::Application } else { Kind::Library },
            purl: Some(purl("cargo", &self.name, &self.version)),
            name: self.name,
            version: self.version,
            license,
            sha256,
            origin,
            texts,
            ..Component::default()
        })
    }

    fn texts(&self, license: Option<&str>) -> Result<Vec<Text>> {
        if self.source.is_none() && license.is_none_or(|license| license == env!("CARGO_PKG_LICENSE")) {
            return Ok(vec![Text::read(&root().join("LICENSE"), "LICENSE")?]);
        }

        let mut texts = licenses::in_crate(&self.manifest_path.with_file_name(""))?;
        // Some crates are published without their licence file, or with only a short reference to it.
        let is_full_text = |text: &Text| text.body.len() > 500;
        if !texts.iter().any(is_full_text) {
            let license = license.context("it has neither a licence file nor a `license`; replace the dependency")?;
            if !self.authors.is_empty() {
                texts.push(Text { title: "Authors".into(), body: self.authors.join("\n") });
            }
            texts.extend(licenses::standard(license)?);
        }
        Ok(texts)
    }
}

/// Returns every crate that the workspace can use for a target, with its checksum, by package URL.
fn available(manifest: &Path, target: &str) -> Result<BTreeMap<String, (Crate, Option<String>)>> {
    let mut command = cargo_in("metadata", manifest);
    command.args(["--format-version=1", "--all-features", "--filter-platform", target]);
    let metadata: Metadata = serde_json::from_str(&output(&mut command)?).context("cannot parse cargo metadata")?;

    let path = manifest.with_extension("lock");
    let lock: CargoLock =
        toml::from_str(&fs::read_to_string(&path)?).with_context(|| format!("cannot parse {}", path.display()))?;
    let entry = |found: Crate| {
        let locked = lock.package.iter().find(|it| it.name == found.name && it.version == found.version);
        (purl("cargo", &found.name, &found.version), (found, locked.and_then(|it| it.checksum.clone())))
    };
    Ok(metadata.packages.into_iter().map(entry).collect())
}

/// Returns the linked crates of a program, one per line: `DEPTHNAME vVERSION …|FEATURES`.
///
/// `cargo metadata` cannot list them, because it unifies the features of the whole workspace.
fn tree(manifest: &Path, target: &str, program: &Program) -> Result<String> {
    let mut command = cargo_in("tree", manifest);
    command.args(["--package", program.package, "--target", target, "--edges=normal,no-proc-macro"]);
    command.args(["--prefix=depth", "--format={p}|{f}", "--color=never"]);
    if let Features::Only(features) = program.features {
        command.args(["--no-default-features", "--features", features]);
    }
    output(&mut command)
}

/// Returns the depth and the package URL in a line of a [`tree`].
fn parse_line(line: &str) -> Option<(usize, String)> {
    let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit())?);
    let mut words = rest.split([' ', '|']);
    Some((depth.parse().ok()?, purl("cargo", words.next()?, words.next()?.strip_prefix('v')?)))
}

fn cargo_in(subcommand: &str, manifest: &Path) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--locked", "--manifest-path"]).arg(manifest);
    command
}
