//! `husk bundle migrate`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use clap::Args;
use husk_engine::ENGINE_VERSION;
use husk_images::bundle::{Bundle, BundleError, Compilers, PrivateKey, Trust, migrate};

use super::cross;
use super::native::Native;
use crate::out::out;

pub(super) const HELP: &str = "\
Compiles the Wasm modules in a bundle again, for the same targets. A Linux bundle also keeps its old code, so it runs on nodes of both
versions. Run-only nodes need this after an update that changes the engine; other nodes would compile the modules themselves.
Modules that were built with --native are translated again, which needs clang and lld.

Examples:
  husk bundle migrate --key release.pem edge.tar
  husk bundle migrate pods.husk -o pods-new.husk     then sign it with `husk bundle sign`";

/// Arguments of `husk bundle migrate`.
#[derive(Args)]
pub(crate) struct Migrate {
    /// The bundle: a tar archive, a directory or a microcontroller bundle
    #[arg(value_name = "BUNDLE")]
    bundle: PathBuf,
    /// Private key that has signed the bundle, and signs the result
    #[arg(short, long, value_name = "FILE", required_unless_present = "output")]
    key: Option<PathBuf>,
    /// Output path (default: replace the bundle, which needs --key)
    #[arg(short, long, value_name = "PATH")]
    output: Option<PathBuf>,
}

impl Migrate {
    /// Migrates the bundle.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let key = self.key.as_deref().map(PrivateKey::read).transpose()?;
        let output = self.output.as_deref().unwrap_or(&self.bundle);

        #[cfg(feature = "mcu")]
        if let Some(bytes) = super::mcu::bundle_at(&self.bundle) {
            use anyhow::Context as _;

            let migrated = migrate_mcu(&bytes, key.as_ref()).with_context(|| self.bundle.display().to_string())?;
            super::mcu::write_secret(output, &migrated)?;
            return Ok(report(output, "compiled its modules again", key.as_ref()));
        }

        let outcome = migrate_linux(&self.bundle, key.as_ref(), output)?;
        Ok(report(output, &outcome, key.as_ref()))
    }
}

/// Returns a description of the change.
fn migrate_linux(path: &Path, key: Option<&PrivateKey>, output: &Path) -> Result<String> {
    // The new signature vouches for the old code and the pods too, so they must be what the key has signed.
    let bundle = match key {
        Some(key) => match Bundle::open_trusted(path, &trusting(key).signed_only(true)) {
            Err(BundleError::UnknownKey { .. } | BundleError::NotSigned { .. }) => bail!(
                "{}: not signed by this key; pass the key that signed it, or use --output without --key",
                path.display()
            ),
            opened => opened?.0,
        },
        None => Bundle::open(path)?,
    };
    if path == output {
        let is_tar_name = path.extension().is_some_and(|extension| extension == "tar");
        ensure!(path.is_dir() || is_tar_name, "{}: the name does not end in .tar; pass --output", path.display());
    }

    let compilers = Compilers {
        plain: &cross::compile,
        husk_fuel: &cross::compile_with_husk_fuel,
        translate: &|target, module, code| Native::everything().apply(target, module, code),
    };
    let added = migrate(&bundle, &compilers, key, output)?;
    Ok(match added {
        0 => format!("no code is missing for engine {ENGINE_VERSION}"),
        1 => format!("added 1 layer of code for engine {ENGINE_VERSION}"),
        _ => format!("added {added} layers of code for engine {ENGINE_VERSION}"),
    })
}

#[cfg(feature = "mcu")]
fn migrate_mcu(bytes: &[u8], key: Option<&PrivateKey>) -> Result<Vec<u8>> {
    if let Some(key) = key {
        super::mcu::verify(bytes, &trusting(key))?;
    }

    let mut migrated =
        husk_mcu_host::migrate(bytes, &mut |module, result| Native::everything().report(module, result))?;
    if let Some(key) = key {
        super::mcu::add_signature(&mut migrated, key);
    }
    Ok(migrated)
}

fn trusting(key: &PrivateKey) -> Trust {
    let mut trust = Trust::default();
    trust.add(key.public());
    trust
}

fn report(output: &Path, outcome: &str, key: Option<&PrivateKey>) -> ExitCode {
    out(format_args!("{}: {outcome}", output.display()));
    if key.is_none() {
        out(format_args!("not signed yet: husk bundle sign --key KEY.pem {}", output.display()));
    }
    ExitCode::SUCCESS
}
