//! `husk bundle keygen` and `husk bundle sign`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use husk_images::bundle::{PrivateKey, sign};

use crate::out::out;

/// Arguments of `husk bundle keygen`.
#[derive(Args)]
pub(crate) struct Keygen {
    /// Base name of the key files, without .pem
    #[arg(value_name = "NAME")]
    name: PathBuf,
}

/// Arguments of `husk bundle sign`.
#[derive(Args)]
pub(crate) struct Sign {
    /// Bundles: tar archives or directories
    #[arg(required = true, value_name = "BUNDLE")]
    bundles: Vec<PathBuf>,
    /// The private key, a PEM file
    #[arg(short, long, value_name = "FILE")]
    key: PathBuf,
}

impl Keygen {
    /// Generates the key pair and writes both files.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let key = PrivateKey::generate().context("cannot get random bytes from the operating system")?;
        let [private, public] = [".pem", ".pub.pem"].map(|suffix| with_suffix(&self.name, suffix));
        key.write(&private, &public)?;
        out(format_args!("{}: the private key; keep it secret", private.display()));
        out(format_args!("{}: the public key; copy it to trust.d on each node", public.display()));
        out(format_args!("key {}", key.public().id()));
        Ok(ExitCode::SUCCESS)
    }
}

impl Sign {
    /// Signs the bundles.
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

/// Appends `ending` to the file name, keeping any extension that it already has.
fn with_suffix(name: &Path, ending: &str) -> PathBuf {
    let mut path = name.as_os_str().to_owned();
    path.push(ending);
    path.into()
}
