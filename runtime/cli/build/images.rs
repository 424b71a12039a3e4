//! Compiles the built-in images to WebAssembly, for `src/builtin.rs` to embed.
//!
//! The guests are a separate workspace, so a nested Cargo builds them. It uses the same build directory as
//! `cargo xtask guests`, so development builds, Clippy and that task share one compilation.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

/// Packages to embed: the images in `images`, and the guests in `examples/guests` that `examples/pods` and the
/// documentation use. Each line has one name.
const GUESTS: &str = include_str!("../../../images/built-in.txt");

const WASM_TARGET: &str = "wasm32-wasip2";

/// Environment variable that names a directory of compiled `NAME.wasm` files to embed instead.
const PREBUILT_VARIABLE: &str = "HUSK_PREBUILT_GUESTS";

/// Prefixes of the environment variables that configure the outer build and must not reach the nested one.
const OUTER_VARIABLES: &[&str] = &[
    "CARGO_BUILD_TARGET",
    "CARGO_CFG_",
    "CARGO_FEATURE_",
    "CARGO_INCREMENTAL",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PROFILE_",
    "CARGO_TARGET_DIR",
    "CARGO_UNSTABLE_",
    "CLIPPY_",
    "RUSTC_LINKER",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTFLAGS",
];

/// Copies the modules to `OUT_DIR` and writes the table that includes them.
pub(crate) fn embed() -> Result<(), String> {
    let out = PathBuf::from(variable("OUT_DIR")?);
    let modules = modules(&out)?;
    let mut table = String::from("[\n");
    for guest in GUESTS.lines() {
        // Cargo names the module of a library, such as a `wasi:http` handler, with underscores.
        let module = Some(module(&modules, guest)).filter(|module| module.is_file());
        let module = module.unwrap_or_else(|| self::module(&modules, &guest.replace('-', "_")));
        fs::copy(&module, self::module(&out, guest)).map_err(|error| failed("copy", &module, &error))?;
        table += &format!("    BuiltinImage::new({guest:?}, include_bytes!(\"{guest}.wasm\")),\n");
    }
    let file = out.join("builtin_images.rs");
    fs::write(&file, table + "]\n").map_err(|error| failed("write", &file, &error))
}

/// Returns the directory that contains the compiled guests, and compiles them if necessary.
fn modules(out: &Path) -> Result<PathBuf, String> {
    println!("cargo::rerun-if-env-changed={PREBUILT_VARIABLE}");
    if let Some(directory) = env::var_os(PREBUILT_VARIABLE).filter(|directory| !directory.is_empty()) {
        return prebuilt(directory.into()).map_err(|missing| {
            format!(
                "{PREBUILT_VARIABLE}: {} does not exist; name the absolute path of the directory that \
                 `cargo xtask guests` writes, or unset the variable",
                missing.display()
            )
        });
    }
    let guests = target_directory(out).join("guests");
    if has_wasm_target()? {
        return compile(&guests.join("build"));
    }
    // Without the target, `cargo xtask guests` compiles them with a standard library that it builds.
    prebuilt(guests).map_err(|_| {
        format!(
            "the Rust target {WASM_TARGET}, which Husk's built-in images need, is not installed: \
             run `rustup target add {WASM_TARGET}`, then repeat this command"
        )
    })
}

/// Returns `directory` if it contains every guest, and otherwise the first missing file.
fn prebuilt(directory: PathBuf) -> Result<PathBuf, PathBuf> {
    for module in GUESTS.lines().map(|guest| module(&directory, guest)) {
        if !module.is_file() {
            return Err(module);
        }
        rerun_if_changed(&module);
    }
    Ok(directory)
}

/// Compiles the guests in `build`. That directory has its own lock, so the outer Cargo does not block the nested one.
fn compile(build: &Path) -> Result<PathBuf, String> {
    let package = PathBuf::from(variable("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2).ok_or("the package `husk` is not inside the Husk repository")?;
    let sources = root.join("examples/guests");
    rerun_if_changed(&root.join("guest-sdk"));
    // The toolbox includes this table.
    rerun_if_changed(&root.join("runtime/api/src/schedule/zones.txt"));
    rerun_if_changed(&root.join("images"));
    let examples = GUESTS.lines().filter(|guest| !root.join("images").join(guest).is_dir());
    for input in examples.chain(["Cargo.toml", "Cargo.lock"]) {
        rerun_if_changed(&sources.join(input));
    }

    let program = PathBuf::from(variable("CARGO")?);
    let mut cargo = Command::new(&program);
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| OUTER_VARIABLES.iter().any(|prefix| name.starts_with(prefix))) {
            cargo.env_remove(name);
        }
    }
    // These two also override `rustflags` and `build-dir` in the user's Cargo configuration files.
    cargo.env("CARGO_ENCODED_RUSTFLAGS", "").env("CARGO_BUILD_BUILD_DIR", build);
    cargo.args(["build", "--locked", "--release", "--target", WASM_TARGET]);
    cargo.arg("--manifest-path").arg(sources.join("Cargo.toml")).arg("--target-dir").arg(build);
    cargo.args(GUESTS.lines().flat_map(|guest| ["--package", guest]));
    let status = cargo.stdout(io::stderr()).status().map_err(|error| failed("start", &program, &error))?;
    if !status.success() {
        // Unlike `cargo::error`, a failed exit makes Cargo show the compiler's messages.
        eprintln!("the built-in images in {} failed to compile ({status}); see the errors above", root.display());
        std::process::exit(1);
    }
    Ok(build.join(WASM_TARGET).join("release"))
}

/// Returns whether the compiler has a standard library for [`WASM_TARGET`].
fn has_wasm_target() -> Result<bool, String> {
    let rustc = PathBuf::from(variable("RUSTC")?);
    let output = Command::new(&rustc).args(["--print", "target-libdir", "--target", WASM_TARGET]).output();
    let output = output.map_err(|error| failed("start", &rustc, &error))?;
    let mut libraries = fs::read_dir(String::from_utf8_lossy(&output.stdout).trim()).into_iter().flatten().flatten();
    Ok(libraries.any(|library| library.file_name().to_string_lossy().starts_with("libstd-")))
}

/// Returns the outer build's target directory, given `OUT_DIR`, which is `TARGET_DIR/[TRIPLE/]PROFILE/build/…`.
/// Falls back to `OUT_DIR` itself for any other layout.
fn target_directory(out: &Path) -> &Path {
    let build = out.ancestors().find(|directory| directory.ends_with("build"));
    let Some(directory) = build.and_then(|build| build.ancestors().nth(2)) else { return out };
    match directory.parent() {
        Some(parent) if directory.file_name() == env::var_os("TARGET").as_deref() => parent,
        _ => directory,
    }
}

fn module(directory: &Path, guest: &str) -> PathBuf {
    directory.join(format!("{guest}.wasm"))
}

fn rerun_if_changed(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

fn variable(name: &str) -> Result<OsString, String> {
    env::var_os(name).ok_or_else(|| format!("{name} is not set; run this script through Cargo"))
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {action} {}: {error}", path.display())
}
