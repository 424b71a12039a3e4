//! Writes the signed update files of an image.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use husk_update::{EXTENSION, UpdateSpec, Version, write_update};
use pico_args::Arguments;

use super::image::Image;
use super::{Board, data};

/// The arguments of `boards build` that apply to update files.
pub(super) struct Options {
    key: Option<PathBuf>,
    /// Full update files of the versions against which deltas are written.
    bases: Vec<PathBuf>,
    bundles: Vec<PathBuf>,
}

/// Returns the version of this source tree.
pub(super) fn default_version() -> Result<Version> {
    env!("CARGO_PKG_VERSION").parse().map_err(anyhow::Error::msg)
}

/// Takes `--version` from the arguments.
pub(super) fn version_from_args(arguments: &mut Arguments) -> Result<Version> {
    let version = arguments.opt_value_from_str("--version").context("--version: expected one like 1.2.0")?;
    version.map_or_else(default_version, Ok)
}

impl Options {
    /// Takes the options from the arguments, and checks that their files exist before the long build starts.
    pub(super) fn from_args(arguments: &mut Arguments) -> Result<Self> {
        let options = Self {
            key: arguments.opt_value_from_str("--key")?,
            bases: arguments.values_from_str("--delta-from")?,
            bundles: arguments.values_from_str("--bundle")?,
        };
        for path in options.key.iter().chain(&options.bases).chain(&options.bundles) {
            ensure!(path.is_file(), "{}: no such file", path.display());
        }
        // Otherwise each board would detect the mistake, and only after the download.
        for path in &options.bundles {
            ensure!(is_tar(path), "{}: not a bundle; pass a tar file from `husk bundle build`", path.display());
        }
        Ok(options)
    }

    /// Returns the key that signs the updates.
    pub(super) fn key(&self) -> Result<PathBuf> {
        self.key.clone().map_or_else(test_key, Ok)
    }

    /// Returns the other options as arguments of `husk card build`.
    pub(super) fn to_arguments(&self) -> Vec<PathBuf> {
        let bases = self.bases.iter().map(|base| ["--delta-from".into(), base.clone()]);
        bases.chain(self.bundles.iter().map(|bundle| ["--code-bundle".into(), bundle.clone()])).flatten().collect()
    }

    /// Writes the deltas and the full update, and returns a listing of them with their sizes.
    pub(super) fn write(&self, board: &Board, image: &Image) -> Result<String> {
        let key = self.key()?;
        let content = fs::read(&image.slot).with_context(|| format!("{}", image.slot.display()))?;
        let (release, mut listing) = (&image.release, Vec::new());
        // The full update comes last, because it replaces a base of the same version.
        for base in self.bases.iter().map(|base| Some(base.as_path())).chain([None]) {
            let suffix = base.map(|base| format!("-from-{}", base_name(board, base))).unwrap_or_default();
            let path = board.output().join(format!("{}-{}{suffix}.{EXTENSION}", board.name, release.version));
            let spec = UpdateSpec { release, image: &content, base, bundles: &self.bundles, key: &key };
            let written = write_update(&spec, &path)?;
            listing.push(format!("{:>8.2} MB  {} ({written})", written.size as f64 / 1e6, path.display()));
        }
        Ok(listing.join("\n"))
    }
}

/// Returns whether a file starts with a POSIX or GNU tar header.
fn is_tar(path: &Path) -> bool {
    const MAGIC_OFFSET: u64 = 257;
    let mut magic = [0; 5];
    fs::File::open(path).and_then(|file| file.read_exact_at(&mut magic, MAGIC_OFFSET)).is_ok() && magic == *b"ustar"
}

/// Returns the private key that the boards of `--pods` trust.
fn test_key() -> Result<PathBuf> {
    let (private, public) = data::keys_built_on_demand()?;
    eprintln!("boards: without --key, the update is signed for testing only; its public key is {}", public.display());
    Ok(private)
}

/// Returns the name of an update file without the board and the extension. That is its version unless it was renamed.
fn base_name(board: &Board, base: &Path) -> String {
    let stem = base.file_stem().unwrap_or_default().to_string_lossy();
    stem.strip_prefix(&format!("{}-", board.name)).unwrap_or(&stem).to_owned()
}
