//! Builds the Rust standard library for targets that have no prebuilt one.
//!
//! It is built once per target and compiler from the distribution's sources, and cached in the layout of a sysroot.
//! Later builds pass only `--sysroot`. They need neither `-Z build-std` nor linker flags, since the C library and the
//! linkers are where the compiler expects them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail};

use crate::run::{cache_dir, output, root, run, sysroot_in_use};

/// Part of the cache key. Increment it when the build procedure changes.
const BUILD_REVISION: u32 = 4;

/// The distribution's compiler, with the sources of its standard library.
pub(crate) struct Compiler {
    pub(crate) rustc: PathBuf,
    cargo: PathBuf,
    /// Output of `rustc -vV`, which identifies the exact compiler.
    version: String,
}

impl Compiler {
    /// Returns the compiler under `/usr`, if it can build a standard library.
    pub(crate) fn find() -> Result<Option<Self>> {
        let (rustc, cargo) = (PathBuf::from("/usr/bin/rustc"), PathBuf::from("/usr/bin/cargo"));
        let sources = Path::new("/usr/lib/rustlib/src/rust/library/std/Cargo.toml");
        if !rustc.is_file() || !cargo.is_file() || !sources.is_file() {
            return Ok(None);
        }
        let version = output(Command::new(&rustc).arg("-vV"))?;
        Ok(Some(Self { rustc, cargo, version }))
    }

    /// Returns a cargo command that uses this compiler.
    pub(crate) fn cargo(&self) -> Command {
        let mut command = Command::new(&self.cargo);
        command.current_dir(root()).env("RUSTC", &self.rustc).env_remove("CARGO_INCREMENTAL");
        command
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.version.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Returns the release, such as `1.96.0`.
    pub(crate) fn release(&self) -> &str {
        self.field("release").unwrap_or("unknown")
    }

    /// Returns the minor version of the release.
    pub(crate) fn minor(&self) -> Option<u32> {
        self.release().split('.').nth(1)?.parse().ok()
    }

    fn key(&self) -> String {
        // FNV-1a is stable across builds of this tool, unlike the standard library's hasher.
        let hash =
            self.version.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        format!("{}-{hash:08x}-r{BUILD_REVISION}", self.release())
    }
}

/// Returns the `--sysroot` directory for this compiler. It may not exist yet.
pub(crate) fn path(compiler: &Compiler) -> Result<PathBuf> {
    Ok(cache_dir()?.join("sysroot").join(compiler.key()))
}

/// Builds the standard library for a target. `libc` is the directory of the C library to link, for targets that have
/// one.
///
/// The result is moved into place atomically.
pub(crate) fn build(compiler: &Compiler, target: &str, libc: Option<&Path>) -> Result<()> {
    let started = Instant::now();
    let sysroot = path(compiler)?;
    let destination = sysroot.join("lib/rustlib").join(target);
    let stage = sysroot.join(format!("stage-{target}-{}", std::process::id()));
    let _ = fs::remove_dir_all(&stage);
    let outcome = build_in(&stage, compiler, target, libc).and_then(|built| {
        fs::create_dir_all(sysroot.join("lib/rustlib"))?;
        // An existing directory must be incomplete, or this build would not have been requested.
        let _ = fs::remove_dir_all(&destination);
        fs::rename(&built, &destination)
            .with_context(|| format!("could not move the library to {}", destination.display()))
    });
    let _ = fs::remove_dir_all(&stage);
    outcome?;
    link_linkers(compiler, &sysroot)?;
    eprintln!("setup: built in {:.0} s, kept in {}", started.elapsed().as_secs_f32(), destination.display());
    Ok(())
}

fn build_in(stage: &Path, compiler: &Compiler, target: &str, libc: Option<&Path>) -> Result<PathBuf> {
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
    let mut cargo = compiler.cargo();
    cargo.current_dir(&seed).args(["build", "--release", "--target", target]);
    cargo.arg(format!("-Zbuild-std={crates}")).arg(format!("-Zbuild-std-features={features}"));
    cargo.arg("--target-dir").arg(stage.join("target"));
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
    for file in files(&stage.join("target").join(target).join("release/deps"))? {
        let name = file_name(&file);
        if name.ends_with(".rlib") && !name.starts_with("libseed-") {
            fs::copy(&file, rlibs.join(name))?;
        }
    }
    if let Some(libc) = libc {
        let self_contained = rlibs.join("self-contained");
        fs::create_dir_all(&self_contained)?;
        for file in files(libc)?.into_iter().filter(|file| file.extension().is_some_and(|e| e == "a" || e == "o")) {
            fs::copy(&file, self_contained.join(file_name(&file)))?;
        }
        if !self_contained.join("crt1-command.o").is_file() {
            bail!("{} is not a WASI C library: crt1-command.o is missing", libc.display());
        }
    }
    Ok(library)
}

/// Symlinks the active toolchain's linkers into the sysroot, because the distribution's compiler ships none.
fn link_linkers(compiler: &Compiler, sysroot: &Path) -> Result<()> {
    let host = compiler.field("host").context("`rustc -vV` names no host")?;
    let toolchain_bin = sysroot_in_use()?.join("lib/rustlib").join(host).join("bin");
    if !toolchain_bin.join("rust-lld").is_file() {
        bail!("no rust-lld in {}: install Rust with rustup, its linkers are needed for Wasm", toolchain_bin.display());
    }
    let host_dir = sysroot.join("lib/rustlib").join(host);
    fs::create_dir_all(&host_dir)?;
    let _ = fs::remove_file(host_dir.join("bin"));
    symlink(&toolchain_bin, host_dir.join("bin"))
        .with_context(|| format!("could not link to {}", toolchain_bin.display()))
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = dir.read_dir().with_context(|| format!("could not read {}", dir.display()))?;
    Ok(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).collect())
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
