//! Compiles the statically linked `husk` of a release.
//!
//! Every architecture links glibc: Rust ships a standard library for it on all four, and with musl a 32-bit program
//! cannot represent times after 2038.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use husk_prerequisites::find_program;
use object::{Object as _, ObjectSection as _};

use crate::boards::cross::Cross;
use crate::guests;
use crate::run::{cargo, output, run, run_quietly, rustc};

/// An architecture for which releases are built.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// Name on the command line.
    name: &'static str,
    /// Rust target.
    pub(super) triple: &'static str,
    /// Debian architecture.
    pub(super) architecture: &'static str,
    /// Program of qemu-user that runs its binaries.
    emulator: &'static str,
}

const TARGETS: &[Target] = &[
    Target { name: "x86-64", triple: "x86_64-unknown-linux-gnu", architecture: "amd64", emulator: "qemu-x86_64" },
    Target { name: "aarch64", triple: "aarch64-unknown-linux-gnu", architecture: "arm64", emulator: "qemu-aarch64" },
    Target { name: "armv7", triple: "armv7-unknown-linux-gnueabihf", architecture: "armhf", emulator: "qemu-arm" },
    Target {
        name: "riscv64",
        triple: "riscv64gc-unknown-linux-gnu",
        architecture: "riscv64",
        emulator: "qemu-riscv64",
    },
];

impl Target {
    /// Returns the targets that the values of `--target` select, or the host's if there are none.
    pub(super) fn select(names: &[String]) -> Result<Vec<&'static Self>> {
        if names.is_empty() {
            return Ok(vec![Self::find(&host()?)?]);
        }
        let named: Vec<_> =
            names.iter().filter(|name| *name != "all").map(|name| Self::find(name)).collect::<Result<_>>()?;
        let all = names.iter().any(|name| name == "all");
        Ok(TARGETS.iter().filter(|target| all || named.contains(target)).collect())
    }

    pub(super) fn find(name: &str) -> Result<&'static Self> {
        let matches = |target: &&Self| target.triple == name || target.name == name.replace('_', "-");
        TARGETS.iter().find(matches).with_context(|| {
            let names: Vec<_> = TARGETS.iter().map(|target| target.name).collect();
            format!("`{name}` is not a release target; use --target with {} or all", names.join(", "))
        })
    }
}

/// Compiles `husk` with its default features and returns the path of the binary.
pub(super) fn build(target: &Target, profile: &str) -> Result<PathBuf> {
    install_standard_library(target.triple)?;
    let build_dir = super::dir().join("build");
    let mut command = cargo();
    command.args(["rustc", "--locked", "--package", "husk", "--bin", "husk", "--profile", profile]);
    command.args(["--target", target.triple, "--target-dir"]).arg(&build_dir);
    // Only the final crate needs the flag, so the dependencies are those of an ordinary build.
    command.args(["--", "-Ctarget-feature=+crt-static"]);
    if target.architecture == "armhf" {
        command.args(lld_flags()?);
    }
    command.env("HUSK_PREBUILT_GUESTS", guests::dir());
    if target.triple != host()? {
        let gcc = Cross::with_glibc(target.architecture)?.gcc;
        let suffix = target.triple.replace('-', "_");
        command.env(format!("CC_{suffix}"), gcc).env(format!("CARGO_TARGET_{}_LINKER", suffix.to_uppercase()), gcc);
    }
    run_quietly(&mut command).with_context(|| format!("cannot build husk for {}", target.triple))?;
    let directory = match profile {
        "dev" | "test" => "debug",
        "bench" => "release",
        other => other,
    };
    let binary = build_dir.join(target.triple).join(directory).join("husk");
    ensure_static(&binary)?;
    ensure_starts(target, &binary)?;
    Ok(binary)
}

/// Returns the flags that select the toolchain's LLD, or none if it has no LLD.
///
/// In a large static Thumb program, GNU ld can drop the Thumb bit from the address of one of glibc's ifunc resolvers, and the
/// program then crashes before `main`.
fn lld_flags() -> Result<Vec<String>> {
    let wrappers = Path::new(&output(rustc().args(["--print", "target-libdir"]))?).with_file_name("bin/gcc-ld");
    if !wrappers.is_dir() {
        return Ok(Vec::new());
    }
    Ok(vec!["-Clink-arg=-fuse-ld=lld".into(), format!("-Clink-arg=-B{}", wrappers.display())])
}

/// Fails unless `husk --version` works. A binary for another architecture is run with qemu-user, if that is installed.
fn ensure_starts(target: &Target, binary: &Path) -> Result<()> {
    let mut command = Command::new(binary);
    if target.triple != host()? {
        let Some(emulator) = find_program(target.emulator) else {
            eprintln!("dist: the {} binary was not started; install qemu-user to check it", target.name);
            return Ok(());
        };
        command = Command::new(emulator);
        command.arg(binary);
    }
    output(command.arg("--version")).map(drop).with_context(|| format!("{} does not start", binary.display()))
}

fn install_standard_library(triple: &str) -> Result<()> {
    if Path::new(&output(rustc().args(["--print", "target-libdir", "--target", triple]))?).is_dir() {
        return Ok(());
    }
    run(Command::new("rustup").args(["target", "add", triple]))
        .with_context(|| format!("the Rust target {triple} is missing and rustup cannot install it"))
}

/// Fails if the binary needs a dynamic loader.
fn ensure_static(binary: &Path) -> Result<()> {
    let bytes = fs::read(binary).with_context(|| format!("cannot read {}", binary.display()))?;
    let elf = object::File::parse(&*bytes).ok().with_context(|| format!("{} is not an ELF file", binary.display()))?;
    ensure!(
        elf.section_by_name(".interp").is_none_or(|interpreter| interpreter.size() == 0),
        "{} is linked dynamically; remove `-crt-static` from RUSTFLAGS and from Cargo's configuration",
        binary.display()
    );
    Ok(())
}

fn host() -> Result<String> {
    output(rustc().args(["--print", "host-tuple"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select(names: &[&str]) -> Result<Vec<&'static str>> {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        Ok(Target::select(&names)?.iter().map(|target| target.architecture).collect())
    }

    #[test]
    fn targets_are_selected_by_name_or_triple() {
        assert_eq!(select(&["all"]).expect("known"), ["amd64", "arm64", "armhf", "riscv64"]);
        assert_eq!(select(&["x86_64", "x86-64", "armv7-unknown-linux-gnueabihf"]).expect("known"), ["amd64", "armhf"]);
        let error = select(&["all", "mips"]).expect_err("unknown").to_string();
        assert!(error.contains("`mips`") && error.contains("riscv64"), "{error}");
    }

    #[test]
    #[cfg(not(target_feature = "crt-static"))]
    fn dynamic_binary_is_rejected() {
        let error = ensure_static(&std::env::current_exe().expect("a path")).expect_err("tests are linked dynamically");
        assert!(error.to_string().contains("linked dynamically"), "{error}");
    }
}
