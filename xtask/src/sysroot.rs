//! Builds the Rust standard library for targets that have no prebuilt one.
//!
//! It is built once per target and compiler from the compiler's sources, and cached in the layout of a sysroot.
//! Later builds pass only `--sysroot`. They need neither `-Z build-std` nor linker flags, since the C library and the
//! linkers are where the compiler expects them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::missing::Missing;
use crate::run::{cache_dir, cargo, output, run, rustc, sysroot_in_use};

/// Part of the cache key. Increment it when the build procedure changes.
const BUILD_REVISION: u32 = 5;

/// Returns the directory with the sources of the standard library, after installing them if necessary.
pub(crate) fn sources() -> Result<PathBuf> {
    // Concurrent rustup invocations interfere with each other.
    static RUSTUP_LOCK: Mutex<()> = Mutex::new(());
    let _guard = RUSTUP_LOCK.lock();

    let sources = sysroot_in_use()?.join("lib/rustlib/src/rust/library");
    if sources.is_dir() || run(Command::new("rustup").args(["component", "add", "rust-src"])).is_ok() {
        return Ok(sources);
    }
    Err(Missing::error("the Rust standard library sources are missing: run rustup component add rust-src"))
}

/// Returns the `--sysroot` directory for the active compiler. It may not exist yet.
pub(crate) fn path() -> Result<PathBuf> {
    let version = output(rustc().arg("-vV"))?;
    let release = version.split(' ').nth(1).context("`rustc -vV` names no release")?;

    // FNV-1a is stable across builds of this tool, unlike the standard library's hasher.
    let hash = version.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Ok(cache_dir()?.join("sysroot").join(format!("{release}-{hash:08x}-r{BUILD_REVISION}")))
}

/// Builds the standard library for a target. `libc` is the directory of the C library to link, for targets that have
/// one.
///
/// The result is moved into place atomically.
pub(crate) fn build(target: &str, libc: Option<&Path>) -> Result<()> {
    let started = Instant::now();
    let sysroot = path()?;
    let destination = sysroot.join("lib/rustlib").join(target);
    let stage = sysroot.join(format!("stage-{target}-{}", std::process::id()));
    let _ = fs::remove_dir_all(&stage);
    let outcome = build_in(&stage, target, libc).and_then(|built| {
        fs::create_dir_all(sysroot.join("lib/rustlib"))?;
        // An existing directory must be incomplete, or this build would not have been requested.
        let _ = fs::remove_dir_all(&destination);
        fs::rename(&built, &destination)
            .with_context(|| format!("could not move the library to {}", destination.display()))
    });
    let _ = fs::remove_dir_all(&stage);
    outcome?;
    link_linkers(&sysroot)?;
    eprintln!("setup: built in {:.0} s, kept in {}", started.elapsed().as_secs_f32(), destination.display());
    Ok(())
}

fn build_in(stage: &Path, target: &str, libc: Option<&Path>) -> Result<PathBuf> {
    let seed = stage.join("seed");
    fs::create_dir_all(&seed).with_context(|| format!("could not create {}", seed.display()))?;
    // An empty crate, built only for its dependencies.
    fs::write(seed.join("Cargo.toml"), "[package]\nname = \"seed\"\nedition = \"2024\"\n[lib]\npath = \"seed.rs\"\n")?;
    fs::write(seed.join("seed.rs"), "#![no_std]\n")?;

    let (crates, features) = match libc {
        Some(_) => ("std,panic_abort,proc_macro", "panic-unwind"),
        // Without a C library, compiler-builtins must provide `memcpy`.
        None => ("core,alloc", "compiler-builtins-mem"),
    };
    let mut cargo = cargo();
    cargo.current_dir(&seed).args(["build", "--release", "--target", target]);
    cargo.arg(format!("-Zbuild-std={crates}")).arg(format!("-Zbuild-std-features={features}"));
    cargo.arg("--target-dir").arg(stage.join("target")).env("CARGO_BUILD_BUILD_DIR", stage.join("target"));
    cargo.env("RUSTC_BOOTSTRAP", "1").env("CARGO_INCREMENTAL", "0");
    for variable in ["CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_RUSTFLAGS", "RUSTC_WRAPPER"] {
        cargo.env_remove(variable);
    }
    // Guests are linked with link-time optimisation, which reads bitcode.
    cargo.env("RUSTFLAGS", "-Cembed-bitcode=yes");
    run(&mut cargo)?;

    let library = stage.join("library");
    let rlibs = library.join("lib");
    fs::create_dir_all(&rlibs)?;
    // Cargo compiles each crate in `build/PACKAGE/HASH/out`.
    let packages = entries(&stage.join("target").join(target).join("release/build"))?;
    for package in packages.iter().filter(|package| !package.ends_with("seed")) {
        for unit in entries(package)? {
            copy_files(&unit.join("out"), &["rlib", "rmeta"], &rlibs)?;
        }
    }

    if let Some(libc) = libc {
        let self_contained = rlibs.join("self-contained");
        fs::create_dir_all(&self_contained)?;
        copy_files(libc, &["a", "o"], &self_contained)?;
        if !self_contained.join("crt1-command.o").is_file() {
            bail!("{} is not a WASI C library: crt1-command.o is missing", libc.display());
        }
    }
    Ok(library)
}

/// Symlinks the active toolchain's linkers into the sysroot, where the compiler looks for them.
fn link_linkers(sysroot: &Path) -> Result<()> {
    let host = output(rustc().args(["--print", "host-tuple"]))?;
    let toolchain_bin = sysroot_in_use()?.join("lib/rustlib").join(&host).join("bin");
    if !toolchain_bin.join("rust-lld").is_file() {
        bail!("no rust-lld in {}: install Rust with rustup, its linkers are needed for Wasm", toolchain_bin.display());
    }
    let host_dir = sysroot.join("lib/rustlib").join(host);
    fs::create_dir_all(&host_dir)?;
    let _ = fs::remove_file(host_dir.join("bin"));
    symlink(&toolchain_bin, host_dir.join("bin"))
        .with_context(|| format!("could not link to {}", toolchain_bin.display()))
}

/// Copies the files of a directory that have one of the extensions.
fn copy_files(from: &Path, extensions: &[&str], to: &Path) -> Result<()> {
    for file in entries(from)? {
        let is_wanted = extensions.iter().any(|wanted| file.extension().is_some_and(|found| found == *wanted));
        if is_wanted && let Some(name) = file.file_name() {
            fs::copy(&file, to.join(name)).with_context(|| format!("could not copy {}", file.display()))?;
        }
    }
    Ok(())
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = dir.read_dir().with_context(|| format!("could not read {}", dir.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()).collect())
}
