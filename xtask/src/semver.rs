//! `cargo xtask semver`: checks that the public signatures of each release still exist.
//!
//! A release is recorded as text in `tests/fixtures/*/signatures`, so the check needs neither Git history nor the
//! rustdoc of that time. Version numbers are ignored: no release may break an earlier one.
//!
//! A `#[doc(hidden)]` item is promised only if a release has recorded it. Releases up to 0.5.0 recorded all of theirs,
//! and later ones add none.

mod extract;
mod render;
mod rustdoc;
mod snapshot;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use pico_args::Arguments;

use self::extract::Coverage;
use self::rustdoc::Crates;
use self::snapshot::Snapshot;
use crate::run::{root, target_dir};
use crate::{Task, reject_extra_args};

pub(crate) const TASK: Task = Task {
    name: "semver",
    summary: "Check that the public signatures of each release still exist",
    help: "\
Usage: cargo xtask semver [--package NAME]...
       cargo xtask semver --record CHECKOUT --out DIRECTORY [--target-dir DIRECTORY] [--package NAME]...

Compares the library crates in runtime/ and the guest SDK with tests/fixtures/*/signatures.

Modules named `internal` are not promised, nor are #[doc(hidden)] items that were added after 0.5.0.
--record omits every hidden item that no release in tests/fixtures has recorded.

  --package NAME           only this crate; name the Husk crates that it depends on too
  --record CHECKOUT        write the signatures of a checkout instead, one file per crate
  --out DIRECTORY          where --record writes them
  --target-dir DIRECTORY   Cargo's build directory for --record (default: that of this checkout)

See docs/reference/compatibility.md.",
    run: semver,
};

const SDK: &str = "husk-guest";

fn semver(mut arguments: Arguments) -> Result<()> {
    let packages: Vec<String> = arguments.values_from_str("--package")?;
    let Some(checkout) = arguments.opt_value_from_str::<_, PathBuf>("--record")? else {
        reject_extra_args(arguments)?;
        return if packages.is_empty() { check() } else { check_packages(&packages) };
    };

    let out: PathBuf = arguments.value_from_str("--out")?;
    let build: Option<PathBuf> = arguments.opt_value_from_str("--target-dir")?;
    reject_extra_args(arguments)?;

    let build = std::path::absolute(build.unwrap_or_else(target_dir))?;
    let releases = releases()?.iter().map(|directory| Snapshot::read(directory, &[])).collect::<Result<Vec<_>>>()?;
    let crates = document(&std::path::absolute(checkout)?, &build, &packages)?;
    promised(&crates, &releases)?.write(&out)
}

/// Returns the signatures that a new release promises: those of its documented items, and those of `releases`.
fn promised(crates: &Crates, releases: &[Snapshot]) -> Result<Snapshot> {
    let all = extract::snapshot(crates, Coverage::All)?;
    let mut promised = extract::snapshot(crates, Coverage::Documented)?;
    for released in releases {
        promised.add_released(released, &all);
    }
    Ok(promised)
}

/// Checks all library crates and the guest SDK against every recorded release.
pub(crate) fn check() -> Result<()> {
    check_packages(&[])
}

/// Checks `packages`, or all packages if the list is empty.
fn check_packages(packages: &[String]) -> Result<()> {
    let releases = releases()?;
    let current = extract::snapshot(&document(&root(), &target_dir(), packages)?, Coverage::All)?;

    let mut count = 0;
    for directory in releases {
        let released = Snapshot::read(&directory, packages)?;
        let breaks = released.missing_from(&current);
        for message in &breaks {
            eprintln!("{message}");
        }
        eprintln!("semver: {}: {} signatures, {} broken", directory.display(), released.len(), breaks.len());
        count += breaks.len();
    }

    ensure!(
        count == 0,
        "{count} released signatures were removed or changed; restore them, or keep a deprecated alias in the crate's \
         compat.rs (docs/reference/compatibility.md)"
    );
    Ok(())
}

/// Returns the directory with the signatures of each recorded release.
fn releases() -> Result<Vec<PathBuf>> {
    let fixtures = root().join("tests/fixtures");
    let entries = fixtures.read_dir().with_context(|| format!("cannot read {}", fixtures.display()))?;
    let mut releases: Vec<_> = entries.flatten().map(|entry| entry.path().join("signatures")).collect();
    releases.retain(|directory| directory.is_dir());
    releases.sort();

    ensure!(!releases.is_empty(), "{} contains no signatures; restore it from Git", fixtures.display());
    Ok(releases)
}

/// Runs rustdoc on `packages` in a checkout, or on all its libraries if the list is empty.
fn document(checkout: &Path, build: &Path, packages: &[String]) -> Result<Crates> {
    let manifest = checkout.join("Cargo.toml");
    let mut libraries = rustdoc::libraries(&manifest, &checkout.join("runtime"))?;
    for package in packages {
        ensure!(
            package == SDK || libraries.contains(package),
            "--package {package}: not a library of Husk; use {SDK} or one of {}",
            libraries.join(", ")
        );
    }

    let mut crates = Crates::default();
    if packages.is_empty() {
        // With `--examples`, Cargo selects the same features as for clippy and checks no dependency again.
        crates.document(&manifest, build, &["--workspace", "--examples"], &libraries)?;
    } else {
        libraries.retain(|library| packages.contains(library));
        let selection: Vec<_> = libraries.iter().flat_map(|library| ["--package", library]).collect();
        if !selection.is_empty() {
            crates.document(&manifest, build, &selection, &libraries)?;
        }
    }

    if packages.is_empty() || packages.iter().any(|package| package == SDK) {
        let manifest = checkout.join("guest-sdk/Cargo.toml");
        crates.document(&manifest, &build.join("guests/build"), &["--package", SDK], &[SDK.to_owned()])?;
    }
    Ok(crates)
}
