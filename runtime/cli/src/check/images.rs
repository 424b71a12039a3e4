//! Checks the images of a bundle.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::Problem;
use husk_api::manifest::Manifest;
use husk_engine::{Image, check_runnable};
use husk_images::{Digest, ImageStore, ImageTable};

use super::maps::{self, Program};
use super::modules::{Finding, Findings, for_each_image, p3_warning};
use crate::manifest::{InputBundle, file_problem};

/// The result of checking all images of a bundle.
pub(super) struct BundleImages<'a> {
    bundle: &'a InputBundle,
    /// The problems of the images that have one.
    findings: Vec<(Digest, Finding)>,
    /// The program behind the name `modbus`.
    pub(super) modbus: Program,
}

impl<'a> BundleImages<'a> {
    /// Unpacks the images into a temporary directory, and checks their modules as `husk run` does.
    pub(super) fn check(bundle: &'a InputBundle) -> Result<Self, Problem> {
        let directory = tempfile::tempdir().map_err(|error| {
            file_problem(bundle.path(), format!("cannot be unpacked: {error}; set TMPDIR to a writable directory"))
        })?;

        let mut images = BTreeMap::new();
        let mut findings = Vec::new();
        for (name, image) in bundle.unpack(&ImageStore::at(directory.path().join("images")))? {
            let name = name.tagged();
            let digest = bundle.image_digest(&name).map_err(|message| file_problem(bundle.path(), message))?;

            findings.extend(finding(&name, &image).map(|finding| (digest, finding)));
            images.insert(digest, image);
        }

        let modbus = bundle.image_digest(maps::IMAGE).ok().and_then(|digest| images.get(&digest));
        let modbus = if modbus.is_some_and(is_builtin_modbus) { Program::Builtin } else { Program::Other };
        Ok(Self { bundle, findings, modbus })
    }

    /// Returns the problems of the images that one of the bundle's manifests names, at their fields.
    pub(super) fn used_by(&self, manifest: &Manifest, path: &Path) -> Findings {
        for_each_image(manifest, path, &|image, _| match self.bundle.image_digest(image) {
            Ok(digest) => self.findings.iter().find(|(known, _)| *known == digest).map(|(_, found)| found.clone()),
            // The node may have the image from another source.
            Err(message) => Some(Finding::Warning(message)),
        })
    }

    /// Returns the problems of the images that are not among those of the pods. They are only warnings, because such an
    /// image may be meant as a volume, whose modules never run.
    pub(super) fn unused_by(&self, images: impl Iterator<Item = String>) -> Vec<Problem> {
        let used: Vec<Digest> = images.filter_map(|name| self.bundle.image_digest(&name).ok()).collect();
        let unused = self.findings.iter().filter(|(digest, _)| !used.contains(digest));

        let warnings = unused.map(|(_, Finding::Warning(message) | Finding::Error(message))| message.clone());
        warnings.map(|message| file_problem(self.bundle.path(), message)).collect()
    }
}

fn finding(name: &str, image: &Image) -> Option<Finding> {
    let Err(error) = check_runnable(image) else { return p3_warning(name, image) };

    // The path in the temporary store means nothing to the user.
    let unpacked = image.root().or_else(|| image.module_files().next().map(|(path, _)| path))?;
    Some(Finding::Error(error.to_string().replace(&*unpacked.to_string_lossy(), name)))
}

/// Returns whether an image has the module with which this program validates register maps.
fn is_builtin_modbus(image: &Image) -> bool {
    let entry = image.module_files().next().map(|(_, digest)| Digest::from(digest));
    ImageTable::new([]).builtin(maps::IMAGE).is_some_and(|builtin| Some(builtin.digest()) == entry)
}
