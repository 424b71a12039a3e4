//! `husk bundle push`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Args;
use husk_images::bundle::Bundle;
use husk_images::{Reference, push};

use crate::image::pull::RegistryArgs;
use crate::out::{err, out};
use crate::style;

pub(super) const HELP: &str = "\
Each image is pushed to the registry in its name, with its precompiled code and the bundle's signatures. A node that trusts the key
pulls the code for its own architecture, compressed or as a delta against an earlier version that it has.
Images whose names have no registry, and the bundle's manifests, are not pushed.

Examples:
  husk bundle build --add registry.example.com/app:1.0 --image registry.example.com/app:1.0=app.wasm --target aarch64 -o app.tar
  husk bundle sign --key release.pem app.tar
  husk bundle push app.tar";

/// Arguments of `husk bundle push`.
#[derive(Args)]
pub(crate) struct Push {
    /// A signed bundle: a tar archive or a directory
    #[arg(value_name = "BUNDLE")]
    bundle: PathBuf,
    /// Offer deltas against the image with this tag; may be repeated (default: the three preceding tags)
    #[arg(long, value_name = "TAG")]
    delta_from: Vec<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

impl Push {
    /// Pushes the images in order, and stops at the first failure.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let (bundle, path) = (Bundle::open(&self.bundle)?, self.bundle.display());
        ensure!(
            bundle.has_signature(),
            "{path}: the bundle is not signed; run `husk bundle sign --key KEY.pem {path}`"
        );
        let (skipped, names): (Vec<Reference>, _) = bundle.image_names().cloned().partition(Reference::is_official);
        ensure!(!names.is_empty(), "{path}: no image names a registry; use names such as registry.example.com/app:1.0");
        let (registries, keys) = (self.registry.registries(&names)?, self.registry.keyring()?);
        let access = self.registry.access()?;
        for name in &names {
            let pushed = push(&bundle, name, &registries, &keys, &self.delta_from, &access)?;
            pushed.warning.iter().for_each(|warning| err(format_args!("{}: {warning}", style::yellow("warning"))));
            out(format_args!("pushed {name} {}", pushed.digest));
        }
        skipped.iter().for_each(|name| out(format_args!("skipped {name}, which names no registry")));
        Ok(ExitCode::SUCCESS)
    }
}
