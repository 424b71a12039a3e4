//! `cargo xtask guests`: compiles every example guest to WebAssembly.
//!
//! This module does not hard-code any guest. Rust guests are the binaries and `cdylib` libraries of the workspace
//! `examples/guests`, which includes `images`. A package's manifest can list targets other than WASI preview 2, and
//! declare that a dependency contains C code:
//!
//! ```toml
//! [package.metadata.husk]
//! targets = ["wasm32-wasip2", "wasm32-wasip1"]
//! needs-clang = true
//! ```
//!
//! C guests are the directories in `examples/guests` that have `.c` files and no `Cargo.toml`. Those named `mcu-…` are
//! for microcontrollers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use husk_prerequisites::built::GUESTS_STAMP;
use pico_args::Arguments;
use serde_json::Value;

use crate::clang::Clang;
use crate::run::{cargo, output, root, run, run_quietly, target_dir};
use crate::toolchain::{BARE_WASM, Toolchain, WASIP1, WASIP2, rust_lld};
use crate::{Task, missing, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "guests",
    summary: "Compile the example guests to WebAssembly, into target/guests",
    help: "\
Usage: cargo xtask guests

Rebuilds changed guests. NAME.wasm is a component for WASI preview 2, NAME.p1.wasm a
core module for preview 1. Rust guests are the binaries and cdylibs of the workspace
examples/guests (`[package.metadata.husk] targets = [...]` selects other targets than
preview 2). C guests are its directories with .c files and no Cargo.toml; they become core
modules. Without a C compiler for Wasm, the guests that contain C are left out; under CI=true
that is an error.",
    run: |arguments: Arguments| {
        reject_extra_args(arguments)?;
        build_all()
    },
};

/// The packages that `husk` embeds, one per line.
pub(crate) const BUILT_IN: &str = include_str!("../../images/built-in.txt");

/// Returns the output directory for the modules.
pub fn dir() -> PathBuf {
    target_dir().join("guests")
}

/// Returns the root of the guests' workspace.
pub(crate) fn sources() -> PathBuf {
    root().join("examples/guests")
}

/// Compiles all guests, and prints only the modules that changed. Warns if the guests with C code cannot be built.
pub(crate) fn build_all() -> Result<()> {
    missing::warn(build_available())
}

/// Compiles the guests that this machine has compilers for. Returns [`Missing`](missing::Missing) afterwards if it has
/// none for C.
pub(crate) fn build_available() -> Result<()> {
    setup::targets(&[WASIP2, WASIP1, BARE_WASM])?;
    let started = SystemTime::now();
    let mut modules = build_all_rust()?;
    modules.extend(build_rust_without_wasi()?);

    let clang = setup::clang().and_then(|()| Clang::require());
    if let Ok(clang) = &clang {
        modules.extend(build_rust_with_c(clang)?);
        for directory in c_directories()? {
            modules.push(build_c(&directory, clang)?);
        }
    }

    // Delete the modules of removed guests, so that tests cannot pass here and fail on a clean checkout.
    for entry in dir().read_dir()?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".wasm") && !modules.contains(&name) {
            fs::remove_file(entry.path())?;
            eprintln!("guests: removed {name}");
        }
    }

    // Tests compare this time with that of the sources, so an edit during the build causes another one.
    write_stamp(started)?;
    clang.map(drop).context("the guests with C code")
}

/// Compiles the guests that need no C compiler.
pub(crate) fn build_without_c() -> Result<()> {
    build_all_rust()?;
    build_rust_without_wasi()?;

    // With this time, a plain `cargo test` still builds the other guests.
    write_stamp(SystemTime::UNIX_EPOCH)
}

fn write_stamp(time: SystemTime) -> Result<()> {
    let stamp = dir().join(GUESTS_STAMP);
    let written = fs::File::create(&stamp).and_then(|file| file.set_modified(time));
    written.with_context(|| format!("could not write {}", stamp.display()))
}

/// Compiles the Rust guests for WASI that need no C compiler, and returns the names of their modules.
pub fn build_all_rust() -> Result<Vec<String>> {
    fs::create_dir_all(dir())?;
    let mut modules = Vec::new();
    for (target, guests) in rust_guests(Compilers::Rust)?.iter().filter(|(target, _)| *target != BARE_WASM) {
        modules.extend(build_rust(target, guests, None)?);
    }
    Ok(modules)
}

/// Compiles only the WASI preview 2 guests with these names.
pub fn build_named(names: &[&str]) -> Result<()> {
    fs::create_dir_all(dir())?;
    let mut guests = rust_guests(Compilers::Rust)?.remove(WASIP2).unwrap_or_default();
    guests.retain(|guest| names.contains(&guest.name.as_str()));
    build_rust(WASIP2, &guests, None).map(drop)
}

/// Compiles the Rust guests whose dependencies contain C code, and returns the names of their modules.
fn build_rust_with_c(clang: &Clang) -> Result<Vec<String>> {
    let mut modules = Vec::new();
    for (target, guests) in rust_guests(Compilers::RustAndClang)? {
        modules.extend(build_rust(&target, &guests, Some(clang))?);
    }
    Ok(modules)
}

/// Compiles the WASI preview 2 guests that need no C compiler, which include the built-in images, and returns the names
/// of their modules.
///
/// The build script of `husk` uses the same build directory. If its compiler lacks the target, it embeds these modules.
pub(crate) fn build_components() -> Result<Vec<String>> {
    setup::targets(&[WASIP2])?;
    fs::create_dir_all(dir())?;
    build_rust(WASIP2, &rust_guests(Compilers::Rust)?.remove(WASIP2).unwrap_or_default(), None)
}

/// Compiles the guests for microcontrollers and returns the names of their modules. Also compiles the built-in images,
/// because bundling a guest requires a `husk` for the host.
pub(crate) fn build_for_mcu() -> Result<Vec<String>> {
    build_components()?;
    setup::targets(&[BARE_WASM])?;
    setup::clang()?;

    let clang = Clang::require()?;
    let mut modules = build_rust_without_wasi()?;
    for directory in c_directories()?.iter().filter(|directory| is_for_mcu(directory)) {
        modules.push(build_c(directory, &clang)?);
    }
    Ok(modules)
}

fn build_rust_without_wasi() -> Result<Vec<String>> {
    build_rust(BARE_WASM, &rust_guests(Compilers::Rust)?.remove(BARE_WASM).unwrap_or_default(), None)
}

fn is_for_mcu(directory: &Path) -> bool {
    directory.file_name().is_some_and(|name| name.to_string_lossy().starts_with("mcu-"))
}

/// Returns the file name of a guest's module for a target.
fn module_name(guest: &str, target: &str) -> String {
    match target {
        WASIP1 => format!("{guest}.p1.wasm"),
        _ => format!("{guest}.wasm"),
    }
}

/// A binary or a `cdylib` of a package.
struct Guest {
    package: String,
    name: String,
    /// File name of Cargo's output, without the extension. That of a library has underscores instead of hyphens.
    artifact: String,
}

/// The compilers that a Rust guest needs.
#[derive(Clone, Copy, PartialEq)]
enum Compilers {
    Rust,
    RustAndClang,
}

/// Returns, for each target, the guests that need exactly these compilers.
fn rust_guests(compilers: Compilers) -> Result<BTreeMap<String, Vec<Guest>>> {
    let manifest = sources().join("Cargo.toml");
    let mut guests: BTreeMap<String, Vec<Guest>> = BTreeMap::new();
    if !manifest.is_file() {
        return Ok(guests);
    }
    let mut query = cargo();
    query.args(["metadata", "--no-deps", "--format-version", "1", "--manifest-path"]).arg(&manifest);
    let metadata: Value = serde_json::from_str(&output(&mut query)?).context("cargo metadata wrote no JSON")?;
    for package in array(&metadata["packages"]) {
        if (package["metadata"]["husk"]["needs-clang"] == true) != (compilers == Compilers::RustAndClang) {
            continue;
        }
        let requested = &package["metadata"]["husk"]["targets"];
        let targets: Vec<&str> = match requested.as_array() {
            Some(targets) => targets.iter().filter_map(Value::as_str).collect(),
            None => vec![WASIP2],
        };
        let has_kind = |unit: &Value, kind: &str| array(&unit["kind"]).contains(&kind.into());
        for unit in array(&package["targets"]).iter().filter(|unit| has_kind(unit, "bin") || has_kind(unit, "cdylib")) {
            for target in &targets {
                if ![WASIP1, WASIP2, BARE_WASM].contains(target) {
                    bail!(
                        "{}: guests cannot be built for {target}, only for {WASIP2}, {WASIP1} and {BARE_WASM}",
                        package["name"]
                    );
                }
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let name = text(if has_kind(unit, "bin") { &unit["name"] } else { &package["name"] });
                let guest = Guest { package: text(&package["name"]), name, artifact: text(&unit["name"]) };
                guests.entry((*target).to_owned()).or_default().push(guest);
            }
        }
    }
    Ok(guests)
}

fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn build_rust(target: &str, guests: &[Guest], clang: Option<&Clang>) -> Result<Vec<String>> {
    let build_dir = dir().join("build");
    for packages in package_groups(target, guests) {
        compile(target, &packages, &build_dir, clang)?;
    }

    let publish_one = |guest: &Guest| {
        let built = build_dir.join(target).join("release").join(format!("{}.wasm", guest.artifact));
        publish(&built, module_name(&guest.name, target))
    };
    guests.iter().map(publish_one).collect()
}

/// Divides the packages of the guests among runs of Cargo.
///
/// Cargo unifies the features of the packages in one run. The built-in images are therefore always compiled together and
/// without others, as the build script of `husk` compiles them, so that both produce the same modules.
fn package_groups<'a>(target: &str, guests: &'a [Guest]) -> Vec<Vec<&'a str>> {
    let is_built_in = |package: &&str| target == WASIP2 && BUILT_IN.lines().any(|name| name == *package);
    let (mut built_in, others): (Vec<_>, Vec<_>) =
        guests.iter().map(|guest| guest.package.as_str()).partition(is_built_in);
    if !built_in.is_empty() {
        built_in = BUILT_IN.lines().collect();
    }

    [built_in, others].into_iter().filter(|packages| !packages.is_empty()).collect()
}

fn compile(target: &str, packages: &[&str], build_dir: &Path, clang: Option<&Clang>) -> Result<()> {
    let mut command = Toolchain::require(target)?.cargo(target);
    command.args(["build", "--release", "--target", target]);
    if let Some(clang) = clang {
        command.env(format!("CC_{}", target.replace('-', "_")), &clang.program);
        command.env(format!("AR_{}", target.replace('-', "_")), clang.archiver());
        // A distribution's clang may have the headers of wasi-libc only for preview 1. Its objects suit both versions.
        command.env(format!("CFLAGS_{}", target.replace('-', "_")), format!("--target={}", clang.target));
    }
    command.arg("--manifest-path").arg(sources().join("Cargo.toml")).arg("--target-dir").arg(build_dir);
    command.args(packages.iter().flat_map(|package| ["--package", package]));
    run_quietly(&mut command).with_context(|| format!("the guests for {target}"))
}

fn c_directories() -> Result<Vec<PathBuf>> {
    let roots = [sources(), root().join("tests/guests")];
    let entries = roots.iter().flat_map(|place| place.read_dir().into_iter().flatten());
    let mut directories: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    directories.retain(|directory| {
        directory.is_dir() && !directory.join("Cargo.toml").exists() && !c_files(directory).is_empty()
    });
    directories.sort();
    Ok(directories)
}

fn c_files(directory: &Path) -> Vec<PathBuf> {
    let files = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> = files.filter(|file| file.extension().is_some_and(|extension| extension == "c")).collect();
    files.sort();
    files
}

fn build_c(directory: &Path, clang: &Clang) -> Result<String> {
    let name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let built = dir().join("build").join(format!("{name}.c.wasm"));
    let module = module_name(&name, if is_for_mcu(directory) { BARE_WASM } else { WASIP1 });
    let headers = root().join("guest-sdk/include");
    if !is_older(&built, directory)? && !is_older(&built, &headers)? {
        return publish(&built, module);
    }
    fs::create_dir_all(dir().join("build"))?;
    let mut compile = clang.command();
    compile.args(["-O2", "-Wall", "-Wextra", "-Werror", "-I"]).arg(headers).args(c_files(directory)).arg("-o");
    let compiled = if is_for_mcu(directory) {
        // Use Rust's linker, which is recent enough to support one-byte pages.
        let (object, mut link) = (built.with_extension("o"), Command::new(rust_lld()?));
        link.args(["-flavor", "wasm", "--page-size=1", "-zstack-size=512", "--strip-all"])
            .arg(&object)
            .arg("-o")
            .arg(&built);
        // The default set of Wasm features depends on the version of clang.
        compile.arg(&object).args(["-c", "-Os", "-ffreestanding", "-mcpu=mvp", "-mbulk-memory"]);
        run(&mut compile).and_then(|()| run(&mut link))
    } else {
        run(compile.arg(&built))
    };
    compiled.with_context(|| format!("the guest {name}"))?;
    publish(&built, module)
}

/// Returns whether a file is missing or older than any entry of a directory.
fn is_older(file: &Path, directory: &Path) -> Result<bool> {
    let Ok(built) = file.metadata().and_then(|metadata| metadata.modified()) else { return Ok(true) };
    for entry in directory.read_dir()? {
        if entry?.metadata()?.modified()? > built {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Copies a module to the output directory unless it is unchanged, and returns its name.
fn publish(built: &Path, name: String) -> Result<String> {
    let module = fs::read(built).with_context(|| format!("could not read {}", built.display()))?;
    let destination = dir().join(&name);
    if fs::read(&destination).is_ok_and(|present| present == module) {
        return Ok(name);
    }
    // Replace the file atomically, because a test may be reading it.
    let stage = dir().join(format!("{name}.new"));
    fs::write(&stage, &module)?;
    fs::rename(&stage, &destination).with_context(|| format!("could not write {}", destination.display()))?;
    eprintln!("guests: {name} ({} kB)", module.len().div_ceil(1000));
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guests(packages: &[&str]) -> Vec<Guest> {
        let guest = |name: &&str| Guest { package: (*name).into(), name: (*name).into(), artifact: (*name).into() };
        packages.iter().map(guest).collect()
    }

    #[test]
    fn built_in_images_are_compiled_together_and_alone() {
        let built_in: Vec<&str> = BUILT_IN.lines().collect();

        assert_eq!(package_groups(WASIP2, &guests(&["p3-tool", "pause"])), [built_in, vec!["p3-tool"]]);
        assert_eq!(package_groups(WASIP2, &guests(&["p3-tool"])), [["p3-tool"]]);
        assert_eq!(package_groups(WASIP1, &guests(&["p3-tool", "pause"])), [["p3-tool", "pause"]]);
    }
}
