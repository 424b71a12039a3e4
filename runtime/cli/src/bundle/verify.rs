//! `husk bundle verify`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use husk_agent::bundle::{Bundle, Signed};

use super::device::Device;
use crate::out::out;

/// What `husk bundle verify` is asked.
#[derive(Args)]
pub(crate) struct Verify {
    /// Bundles: tars or folders
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// Public keys that are trusted, instead of those that the device trusts
    #[arg(short, long = "key", value_name = "FILE")]
    keys: Vec<PathBuf>,
    #[command(flatten)]
    device: Device,
}

impl Verify {
    /// Says so, or why not.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let trust = self.device.settings()?.trust_or(&self.keys)?;
        if trust.is_empty() {
            bail!("no key to verify with: name one with --key, or put it into trust.d of the data folder");
        }
        let trust = trust.signed_only(true);
        for path in &self.bundles {
            #[cfg(feature = "mcu")]
            if let Some(bytes) = super::mcu::bundle_at(path) {
                let (name, key) =
                    super::mcu::verify(&bytes, &trust).or_else(|error| bail!("{}: {error}", path.display()))?;
                out(format_args!("{}: bundle {name} is whole and signed by key {key}", path.display()));
                continue;
            }
            let (bundle, signed) = Bundle::open_trusted(path, &trust)?;
            let (name, digest) = (bundle.name(), bundle.digest());
            let Signed::By(key) = signed else { bail!("{}: not signed by a key that is trusted", path.display()) };
            out(format_args!("{}: bundle {name} ({digest}) is whole and signed by key {key}", path.display()));
        }
        Ok(ExitCode::SUCCESS)
    }
}
