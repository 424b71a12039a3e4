//! `husk bundle build --native`: chooses the modules whose bytecode is translated.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, ensure};
use husk_engine::{Image, Target};
use husk_images::{Digest, ImageTable};
use husk_native::{Cpu, Translation};

use crate::out::err;

pub(super) struct Native {
    selection: Selection,
    /// The named images of which a module has been translated.
    seen: RefCell<BTreeSet<String>>,
}

enum Selection {
    Nothing,
    Everything,
    /// The modules with these digests, and the names of their images.
    Modules(BTreeMap<Digest, String>),
}

impl Native {
    /// Resolves the names that the flag has, if it is given. `base` is the directory of the manifests.
    pub(super) fn new(names: Option<&[String]>, targets: &[String], images: &ImageTable, base: &Path) -> Result<Self> {
        let is_interpreted = |target: &String| target.starts_with("mcu:") || target.parse() == Ok(Target::Pulley32);
        ensure!(
            names.is_none() || targets.iter().any(is_interpreted),
            "--native is for --target armv7 and for microcontrollers; code for the other targets is always native"
        );

        let mut modules = BTreeMap::new();
        for name in names.unwrap_or_default() {
            let path = images.resolve(name, base).map_err(|error| anyhow!(error)).context("--native")?;
            for (file, _) in Image::open(path).context("--native")?.module_files() {
                modules.insert(Digest::of(&Image::read_module(file)?), name.clone());
            }
        }

        let selection = match names {
            None => Selection::Nothing,
            Some([]) => Selection::Everything,
            Some(_) => Selection::Modules(modules),
        };
        Ok(Self { selection, seen: RefCell::default() })
    }

    /// Selects every module.
    pub(super) fn everything() -> Self {
        Self { selection: Selection::Everything, seen: RefCell::default() }
    }

    pub(super) fn is_wanted(&self, module: &[u8]) -> bool {
        match &self.selection {
            Selection::Nothing => false,
            Selection::Everything => true,
            Selection::Modules(modules) => modules.contains_key(&Digest::of(module)),
        }
    }

    /// Returns the code of a module for a Linux node, translated if that is wanted.
    pub(super) fn apply(&self, target: Target, module: &[u8], code: Vec<u8>) -> Result<Vec<u8>, String> {
        if target != Target::Pulley32 || !self.is_wanted(module) {
            return Ok(code);
        }

        let translation = husk_native::translate(&code, Cpu::Armv7, usize::MAX).map_err(|error| error.to_string())?;
        self.report(module, &translation);
        Ok(translation.code)
    }

    pub(super) fn report(&self, module: &[u8], translation: &Translation) {
        let id = Digest::of(module);
        let name = match &self.selection {
            Selection::Modules(modules) => modules.get(&id).cloned(),
            Selection::Nothing | Selection::Everything => None,
        };

        let subject = name.clone().unwrap_or_else(|| format!("the module of {} bytes", module.len()));
        err(format_args!("{subject}: {translation}"));
        self.seen.borrow_mut().extend(name);
    }

    /// Warns about each named image that the bundle does not have.
    pub(super) fn warn_about_unused(&self) {
        let Selection::Modules(modules) = &self.selection else { return };
        for name in BTreeSet::from_iter(modules.values()).into_iter().filter(|name| !self.seen.borrow().contains(*name))
        {
            err(format_args!("warning: --native: the bundle has no module of the image {name}"));
        }
    }
}
