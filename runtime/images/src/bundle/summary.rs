//! Summary of a bundle's contents, for human-readable and machine-readable output.

use super::error::BundleError;
use super::pods::{ForNode, check};
use super::read::Bundle;
use super::trust::Trust;
use crate::Digest;

/// Summary of a bundle that has been read and verified completely.
#[derive(Clone, Debug)]
pub struct Summary {
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    /// Signatures in the bundle.
    pub signatures: Vec<SignatureSummary>,
    /// Pod manifest files in the bundle.
    pub pods: Vec<PodsSummary>,
    /// Images in the bundle.
    pub images: Vec<ImageSummary>,
}

/// A signature in a bundle.
#[derive(Clone, Debug)]
pub struct SignatureSummary {
    /// ID of the signing key.
    pub key: Digest,
    /// Whether the signature is valid and from a trusted key. A signature from an unknown key cannot be verified.
    pub is_trusted: bool,
}

/// A pod manifest file in a bundle.
#[derive(Clone, Debug)]
pub struct PodsSummary {
    /// File name.
    pub file: String,
    /// Pods in the file as `namespace/name`, and workloads as `Kind/namespace/name`.
    pub pods: Vec<String>,
}

/// An image in a bundle.
#[derive(Clone, Debug)]
pub struct ImageSummary {
    /// Full name of the image.
    pub name: String,
    /// Digest of the image manifest.
    pub digest: Digest,
    /// Total size of the layers in bytes, excluding precompiled code.
    pub bytes: u64,
    /// Precompiled code in the image.
    pub code: Vec<CodeSummary>,
}

/// Precompiled code for one module of an image.
#[derive(Clone, Debug)]
pub struct CodeSummary {
    /// Digest of the module.
    pub module: Digest,
    /// Target that the code was compiled for.
    pub target: String,
    /// Metering mode that the code was compiled for.
    pub metering: String,
    /// Engine version that the code was compiled for.
    pub engine: String,
    /// Size of the code in bytes.
    pub bytes: u64,
}

impl Bundle {
    /// Summarizes the bundle's contents, and marks the signatures that are from keys in `trust`.
    ///
    /// # Errors
    /// Fails if a signature from a trusted key is invalid, or if the pod manifests are invalid.
    pub fn summary(&self, trust: &Trust) -> Result<Summary, BundleError> {
        // Fails only if a signature from a trusted key is invalid.
        trust.clone().signed_only(false).check(self)?;
        let pods = self.pods.iter().map(|file| {
            let found = check(std::slice::from_ref(file), &ForNode::default()).map_err(BundleError::Pods)?;
            Ok(PodsSummary { file: file.name.clone(), pods: found.names })
        });
        let images = self.images.iter().map(|image| {
            let code = image.manifest.code().zip(&image.code).map(|(layer, code)| CodeSummary {
                module: code.module,
                target: code.target.clone(),
                metering: code.metering.clone(),
                engine: code.engine.clone(),
                bytes: layer.size,
            });
            ImageSummary {
                name: image.name.tagged(),
                digest: image.descriptor.digest,
                bytes: image.manifest.files().map(|(_, layer)| layer.size).sum(),
                code: code.collect(),
            }
        });
        let signatures = self.header.signatures.iter();
        let signatures =
            signatures.map(|known| SignatureSummary { key: known.key, is_trusted: trust.knows(known.key) });
        Ok(Summary {
            name: self.name().to_owned(),
            digest: self.digest(),
            signatures: signatures.collect(),
            pods: pods.collect::<Result<_, BundleError>>()?,
            images: images.collect(),
        })
    }
}
