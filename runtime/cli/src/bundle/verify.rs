//! `husk bundle verify`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use husk_images::bundle::{Bundle, Signed};

use super::trust::TrustArgs;
use crate::out::out;

/// Arguments of `husk bundle verify`.
#[derive(Args)]
pub(crate) struct Verify {
    /// Bundles: tar archives or directories
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// Public keys to trust, instead of the node's trusted keys
    #[arg(short, long = "key", value_name = "FILE")]
    keys: Vec<PathBuf>,
    #[command(flatten)]
    node: TrustArgs,
}

impl Verify {
    /// Verifies the bundles and prints the result for each. Stops at the first failure.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let trust = self.node.trust_or(&self.keys)?;
        if trust.is_empty() {
            bail!("no key to verify with: pass one with --key, or add it to trust.d in the data directory");
        }
        let trust = trust.signed_only(true);
        for path in &self.bundles {
            #[cfg(feature = "mcu")]
            if let Some(bytes) = super::mcu::bundle_at(path) {
                let (name, key) =
                    super::mcu::verify(&bytes, &trust).or_else(|error| bail!("{}: {error}", path.display()))?;
                out(format_args!("{}: bundle {name} is intact and signed by key {key}", path.display()));
                continue;
            }
            let (bundle, signed) = Bundle::open_trusted(path, &trust)?;
            let (name, digest) = (bundle.name(), bundle.digest());
            let Signed::By(key) = signed else { bail!("{}: not signed by a trusted key", path.display()) };
            out(format_args!("{}: bundle {name} ({digest}) is intact and signed by key {key}", path.display()));
        }
        Ok(ExitCode::SUCCESS)
    }
}
