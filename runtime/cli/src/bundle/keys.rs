//! `husk bundle keygen` and `husk bundle sign`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use husk_agent::bundle::{PrivateKey, sign};

use super::device::with_ending;
use crate::out::out;

/// What `husk bundle keygen` is asked.
#[derive(Args)]
pub(crate) struct Keygen {
    /// What the files are called, without .pem
    #[arg(value_name = "NAME")]
    name: PathBuf,
}

/// What `husk bundle sign` is asked.
#[derive(Args)]
pub(crate) struct Sign {
    /// Bundles: tars or folders
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// The private key, a PEM file
    #[arg(short, long, value_name = "FILE")]
    key: PathBuf,
}

impl Keygen {
    /// Makes the keys.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let key = PrivateKey::generate().context("no random numbers")?;
        let [private, public] = [".pem", ".pub.pem"].map(|ending| with_ending(&self.name, ending));
        key.write(&private, &public)?;
        out(format_args!("{}: the private key; keep it secret", private.display()));
        out(format_args!("{}: the public key, for trust.d of devices", public.display()));
        out(format_args!("key {}", key.public().id()));
        Ok(ExitCode::SUCCESS)
    }
}

impl Sign {
    /// Signs them.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let key = PrivateKey::read(&self.key)?;
        for path in &self.bundles {
            let id = match path {
                #[cfg(feature = "mcu")]
                _ if let Some(bytes) = super::mcu::bundle_at(path) => super::mcu::sign(path, bytes, &key)?,
                _ => sign(path, &key)?,
            };
            out(format_args!("{}: signed by key {id}", path.display()));
        }
        Ok(ExitCode::SUCCESS)
    }
}
