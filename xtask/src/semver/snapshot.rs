//! A set of public signatures: its text format, and its comparison with a later set.
//!
//! A file has an unindented line for each owner, which is a public module path or a `{definition}`. The owner's
//! signatures follow, indented by a tab. Its plain trait implementations share the line `impls`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

/// Public signatures by owner.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Snapshot(BTreeMap<String, BTreeSet<String>>);

impl Snapshot {
    pub(super) fn insert(&mut self, owner: &str, signature: &str) {
        let signature = if owner.starts_with('{') { signature.replace(owner, "Self") } else { signature.to_owned() };
        self.0.entry(owner.to_owned()).or_default().insert(signature);
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }

    /// Writes one file per crate to `directory`.
    pub(super) fn write(&self, directory: &Path) -> Result<()> {
        let mut files: BTreeMap<&str, String> = BTreeMap::new();
        for (owner, signatures) in &self.0 {
            let library = owner.trim_start_matches('{').split("::").next().unwrap_or(owner);
            let text = files.entry(library).or_default();
            *text += &format!("{owner}\n");

            let mut traits = Vec::new();
            for signature in signatures {
                match signature.strip_prefix("impl ").filter(|name| !name.contains(' ')) {
                    Some(name) => traits.push(name),
                    None => *text += &format!("\t{signature}\n"),
                }
            }
            if !traits.is_empty() {
                *text += &format!("\timpls {}\n", traits.join(" "));
            }
        }

        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        for (library, text) in files {
            let file = directory.join(format!("{}.txt", library.replace('_', "-")));
            fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(())
    }

    /// Reads the files of `packages` in `directory`, or all files if the list is empty.
    pub(super) fn read(directory: &Path, packages: &[String]) -> Result<Self> {
        let mut snapshot = Self::default();
        for entry in directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))? {
            let file = entry?.path();
            if !packages.is_empty() && !packages.iter().any(|package| file.ends_with(format!("{package}.txt"))) {
                continue;
            }

            let text = fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
            // Releases up to 0.5.0 were recorded when these were two types.
            let text = text.replace("Infallible", super::render::NEVER);

            let mut owner = "";
            for line in text.lines() {
                if let Some(traits) = line.strip_prefix("\timpls ") {
                    traits.split(' ').for_each(|name| snapshot.insert(owner, &format!("impl {name}")));
                } else if let Some(signature) = line.strip_prefix('\t') {
                    snapshot.insert(owner, signature);
                } else {
                    owner = line;
                }
            }
        }

        ensure!(snapshot.len() > 0, "{} has no signatures of these crates; record them first", directory.display());
        Ok(snapshot)
    }

    /// Removes the trait implementations that name a type or trait of Husk whose definition is not in the snapshot.
    pub(super) fn remove_impls_with_unlisted_types(&mut self) {
        let owners: BTreeSet<_> = self.0.keys().cloned().collect();
        let is_unlisted = |part: &str| part.rfind('{').is_some_and(|start| !owners.contains(&part[start..]));

        for signatures in self.0.values_mut() {
            signatures.retain(|signature| {
                let is_impl = signature.starts_with("impl ") || signature.starts_with("associated ");
                !is_impl || !signature.split_inclusive('}').any(is_unlisted)
            });
        }
    }

    /// Adds the signatures of `released` that `current` still has, with the paths that their types have in `current`.
    pub(super) fn add_released(&mut self, released: &Self, current: &Self) {
        let moves = released.moves_in(current);
        for (owner, signatures) in &released.0 {
            let owner = follow_moves(owner, &moves);
            let Some(present) = current.0.get(&owner) else { continue };

            let signatures = signatures.iter().map(|signature| follow_moves(signature, &moves));
            for signature in signatures.filter(|signature| present.contains(signature)) {
                self.insert(&owner, &signature);
            }
        }
    }

    /// Returns a message for each signature that `current` lacks.
    pub(super) fn missing_from(&self, current: &Self) -> Vec<String> {
        let moves = self.moves_in(current);
        let none = BTreeSet::new();
        let mut messages = Vec::new();
        for (owner, signatures) in &self.0 {
            let present = current.0.get(&follow_moves(owner, &moves)).unwrap_or(&none);
            for signature in signatures {
                let expected = follow_moves(signature, &moves);
                if present.contains(&expected) {
                    continue;
                }

                let owner = owner.trim_matches(['{', '}']);
                messages.push(match present.iter().find(|candidate| subject(candidate) == subject(&expected)) {
                    Some(changed) => format!("{owner}: changed `{expected}` to `{changed}`"),
                    None => format!("{owner}: lost `{expected}`"),
                });
            }
        }
        messages
    }

    /// Maps each definition to the one that has its public name in `current`.
    fn moves_in<'a>(&'a self, current: &'a Self) -> HashMap<&'a str, &'a str> {
        let names = current.type_names();
        self.type_names().into_iter().filter_map(|(name, old)| Some((old, *names.get(&name)?))).collect()
    }

    /// Returns the definition behind each public name of a type or trait, by module and name.
    fn type_names(&self) -> BTreeMap<(&str, &str), &str> {
        let mut names = BTreeMap::new();
        for (module, signatures) in &self.0 {
            for (name, target) in signatures.iter().filter_map(|line| line.strip_prefix("type ")?.split_once(" = ")) {
                if self.0.contains_key(target) {
                    names.insert((module.as_str(), name), target);
                }
            }
        }
        names
    }
}

/// Replaces each `{definition}` in `text` with the one to which its public name now refers.
fn follow_moves(text: &str, moves: &HashMap<&str, &str>) -> String {
    let mut result = String::new();
    for part in text.split_inclusive('}') {
        let (before, definition) = part.split_at(part.rfind('{').unwrap_or(part.len()));
        result += before;
        result += moves.get(definition).unwrap_or(&definition);
    }
    result
}

/// Returns the part of a signature that names its item, such as `fn new`.
fn subject(signature: &str) -> &str {
    if signature.starts_with("impl ") {
        return signature;
    }
    signature.split(['(', '<', ':', '=']).next().unwrap_or(signature)
}
