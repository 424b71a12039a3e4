//! The Debian packages in an artefact.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::licenses::{self, Text};
use super::toolchain::GLIBC_LICENSE;
use super::{Component, Inventory, Kind, purl};
use crate::debian::Deb;
use crate::run::output;

impl Inventory {
    /// Adds a package from Debian's archive. `set` is searched for its copyright file if it has none of its own.
    pub(crate) fn add_deb(&mut self, kind: Kind, deb: &Deb, set: &[Deb]) -> Result<()> {
        let package = &deb.package;
        let source_version = deb.field("Source")?.split(['(', ')']).nth(1).unwrap_or(&package.version).to_owned();
        let url = purl("deb/debian", &package.name, &package.version);
        let qualifiers = format!("arch={}&distro={}&upstream={}", package.architecture, deb.suite, package.source);
        let mut component = Component {
            kind,
            name: package.name.clone(),
            version: package.version.clone(),
            purl: Some(format!("{url}?{qualifiers}")),
            sha256: Some(package.sha256.clone()),
            origin: format!("the Debian source package {} {source_version}", package.source),
            texts: licenses::with_common_licenses(copyright(deb, set)?)?,
            ..Component::default()
        };

        // A static program contains code of other source packages, and a signed kernel is built from `linux`.
        let field = deb.field("Built-Using")?;
        let mut sources: Vec<_> =
            field.split(',').filter_map(|it| it.trim().strip_suffix(')')?.split_once(" (= ")).collect();
        // Not every static package declares its C library, and then the version is unknown.
        if package.name.ends_with("-static") && sources.iter().all(|(name, _)| *name != "glibc") {
            sources.push(("glibc", ""));
        }
        for (name, version) in sources {
            let source = built_using(name, version, &deb.suite, &component)?;
            component.dependencies.insert(source.id());
            self.components.insert(source.id(), source);
        }

        self.add(component);
        Ok(())
    }
}

fn built_using(name: &str, version: &str, suite: &str, user: &Component) -> Result<Component> {
    let license = (name == "glibc").then_some(GLIBC_LICENSE);
    Ok(Component {
        name: name.into(),
        version: version.into(),
        purl: (!version.is_empty())
            .then(|| format!("{}?arch=source&distro={suite}", purl("deb/debian", name, version))),
        license: license.map(Into::into),
        origin: format!("the Debian source package {name} {version}").trim_end().into(),
        texts: license.map_or_else(|| Ok(user.texts.clone()), licenses::standard)?,
        ..Component::default()
    })
}

/// Returns the copyright file of a package. Packages of one source may share it through a symlink.
fn copyright(deb: &Deb, set: &[Deb]) -> Result<Text> {
    let relatives = set.iter().filter(|other| other.package.source == deb.package.source);
    for candidate in std::iter::once(deb).chain(relatives) {
        let path = candidate.files()?.join(format!("usr/share/doc/{}/copyright", candidate.package.name));
        if path.is_file() {
            return Text::read(&path, "copyright");
        }
    }
    bail!("{} has no copyright file; add the package that holds it to the request", deb.package.name)
}

/// Describes the package of this machine that installed a file, or returns `None` if dpkg does not know the file.
pub(super) fn installed(file: &Path) -> Result<Option<Component>> {
    let file = file.canonicalize().with_context(|| format!("cannot find {}", file.display()))?;
    let Ok(found) = output(Command::new("dpkg-query").arg("--search").arg(&file)) else { return Ok(None) };
    let package = found.split(": ").next().unwrap_or_default();

    let query = |format: &str| output(Command::new("dpkg-query").args(["--show", "--showformat", format, package]));
    let name = query("${Package}")?;
    let version = query("${Version}")?;
    let vendor = crate::debian::host_distribution().unwrap_or_else(|| "debian".into());
    let url = purl(&format!("deb/{vendor}"), &name, &version);

    // Minimal systems omit documentation.
    let copyright = Text::read(Path::new(&format!("/usr/share/doc/{name}/copyright")), "copyright").ok();
    Ok(Some(Component {
        purl: Some(url + &query("?arch=${Architecture}&upstream=${source:Package}")?),
        name,
        version,
        origin: query(&format!("the source package ${{source:Package}} ${{source:Version}} of {vendor}"))?,
        texts: copyright.map_or(Ok(Vec::new()), licenses::with_common_licenses)?,
        ..Component::default()
    }))
}
