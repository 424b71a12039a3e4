//! Software bills of materials (SBOMs) and licence notices for the artefacts of a release.

mod crates;
mod cyclonedx;
mod debian;
mod licenses;
mod notices;
mod toolchain;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

pub(crate) use self::crates::{Features, Program, linked_crates};
use self::licenses::Text;
use self::notices::Notices;
use crate::source_date;

/// Name of the SBOM inside an artefact.
pub(crate) const SBOM_FILE: &str = "sbom.cdx.json";
/// Name of the licence notices inside an artefact.
pub(crate) const NOTICES_FILE: &str = "licenses.txt";
/// Endings of the SBOM and of the notices beside an artefact.
pub(crate) const SUFFIXES: [&str; 2] = [".cdx.json", ".licenses.txt"];

/// The type of a component, as CycloneDX classifies it.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Application,
    Data,
    DeviceDriver,
    Firmware,
    #[default]
    Library,
    OperatingSystem,
}

/// A piece of software in an artefact.
#[derive(Debug, Default)]
struct Component {
    kind: Kind,
    name: String,
    /// Empty if the version is unknown.
    version: String,
    /// Package URL, by which vulnerability scanners identify the component.
    purl: Option<String>,
    /// SPDX expression. Debian packages have none; their copyright file is among the texts.
    license: Option<String>,
    /// SHA-256 of the package that was downloaded.
    sha256: Option<String>,
    /// The place where the source code is published.
    origin: String,
    texts: Vec<Text>,
    /// Identifiers of the direct dependencies.
    dependencies: BTreeSet<String>,
}

impl Component {
    fn id(&self) -> String {
        self.purl.clone().unwrap_or_else(|| format!("{}@{}", self.name, self.version))
    }
}

/// The components of one artefact.
pub(crate) struct Inventory {
    kind: Kind,
    name: String,
    version: String,
    /// Identifiers of the components that are not merely dependencies of another one.
    direct: BTreeSet<String>,
    components: BTreeMap<String, Component>,
}

impl Inventory {
    pub(crate) fn new(kind: Kind, name: &str, version: &str) -> Self {
        Self { kind, name: name.into(), version: version.into(), direct: BTreeSet::new(), components: BTreeMap::new() }
    }

    /// Adds one of Husk's own kernel modules.
    pub(crate) fn add_kernel_module(&mut self, name: &str) -> Result<()> {
        const LICENSE: &str = "GPL-2.0-only";
        self.add(Component {
            kind: Kind::DeviceDriver,
            name: name.into(),
            version: env!("CARGO_PKG_VERSION").into(),
            license: Some(LICENSE.into()),
            origin: format!("boards/linux/modules/{name} in Husk's repository"),
            texts: licenses::standard(LICENSE)?,
            ..Component::default()
        });
        Ok(())
    }

    fn add(&mut self, component: Component) {
        self.direct.insert(component.id());
        self.components.entry(component.id()).or_insert(component);
    }

    /// Returns the SBOM and the notices. They depend only on the components and on the date of the sources.
    pub(crate) fn render(&self) -> Result<Documents> {
        Ok(Documents { sbom: cyclonedx::render(self, source_date::get()?)?, notices: notices::render(self) })
    }
}

/// The SBOM and the licence notices of an artefact.
pub(crate) struct Documents {
    sbom: String,
    notices: Notices,
}

impl Documents {
    /// Writes [`SBOM_FILE`] and the compressed [`NOTICES_FILE`] to the directory with a slot's files.
    pub(crate) fn write_for_slot(&self, dir: &Path) -> Result<()> {
        write(&dir.join(SBOM_FILE), self.sbom.as_bytes())?;
        write(&dir.join(NOTICES_FILE).with_added_extension("gz"), &self.notices.compress()?)
    }

    /// Writes both files to `dir`, with names that start with `stem`, and returns their paths.
    pub(crate) fn write_beside(&self, dir: &Path, stem: &str) -> Result<[PathBuf; 2]> {
        let paths = SUFFIXES.map(|suffix| dir.join(format!("{stem}{suffix}")));
        write(&paths[0], self.sbom.as_bytes())?;
        write(&paths[1], self.notices.to_text().as_bytes())?;
        Ok(paths)
    }
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))
}

/// Returns a package URL without qualifiers, such as `pkg:cargo/serde@1.0.0`.
fn purl(namespace: &str, name: &str, version: &str) -> String {
    let encode = |text: &str| text.replace('+', "%2B");
    format!("pkg:{namespace}/{}@{}", encode(name), encode(version))
}

#[cfg(test)]
mod tests;
