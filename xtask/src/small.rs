//! Size-optimized builds for boards.
//!
//! The standard library is rebuilt for size together with the program. The prebuilt one is optimized for speed, and its
//! unwind tables make the linker keep such tables for all other code: 1.7 MB on aarch64. This needs unstable flags, so
//! a new compiler may require changes here. The sources themselves use no unstable features.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use anyhow::Result;

use crate::run::{cargo, output, root, rustc, target_dir};
use crate::sysroot;
use crate::toolchain::rust_lld;

/// Flags for all crates.
const FLAGS: &[&str] = &[
    // Panics abort, so nothing unwinds.
    "-Cforce-unwind-tables=no",
    // Panics report only their message and file.
    "-Zlocation-detail=file",
    // Derived `Debug` prints only the type's name, not its fields.
    "-Zfmt-debug=shallow",
    // Include generic arguments in symbol names, for size analysis.
    "-Csymbol-mangling-version=v0",
    "-Clinker-flavor=ld.lld",
    // Merge identical functions.
    "-Clink-arg=--icf=all",
    "-Clink-arg=-O2",
];

/// Outlines repeated code in all functions, in a single round: on 32-bit Arm, LLVM 22 clobbers the link register in a
/// second round. Without this flag, LLVM outlines only in functions that are optimized for size.
pub(crate) const OUTLINE_ALL: &str = "-Cllvm-args=-enable-machine-outliner=always";

/// The flags for the final binary's link-time code generation. Each was measured; together with [`OUTLINE_ALL`] they save
/// about a thirtieth.
pub(crate) const FINAL_FLAGS: [&str; 3] = [
    // Disable loop optimizations that increase code size.
    "-Cllvm-args=-disable-machine-licm -disable-lsr",
    // Inline functions with a single caller, and almost nothing else.
    "-Cllvm-args=-inline-instr-cost=1 -inline-threshold=1 -inline-call-penalty=0",
    "-Cllvm-args=-split-spill-mode=size",
];

/// Returns a cargo command for a target that rebuilds the standard library crates in `library`, with extra rustc flags.
pub(crate) fn cargo_for(subcommand: &str, target: &str, library: &str, extra_flags: &[&str]) -> Result<Command> {
    let mut flags: Vec<String> = FLAGS.iter().chain(extra_flags).map(ToString::to_string).collect();
    flags.push(format!("-Clinker={}", rust_lld()?.display()));
    let sources = sysroot::sources()?;
    // Keep host paths out of the binary.
    let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")));
    let registries = home.into_iter().flat_map(|home| home.join("registry/src").read_dir()).flatten().flatten();
    let prefixes = registries.map(|registry| registry.path()).chain([sources, root()]);
    flags.extend(prefixes.map(|prefix| format!("--remap-path-prefix={}=", prefix.display())));

    let mut command = cargo();
    command.args([
        subcommand,
        "--target",
        target,
        &format!("-Zbuild-std={library}"),
        "-Zbuild-std-features=optimize_for_size",
    ]);
    command.env("RUSTC_BOOTSTRAP", "1").env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    Ok(command)
}

/// Returns the options of Cargo that make the interpreter dispatch by guaranteed tail calls. Its default `match` loop is
/// inlined into a function that is optimized for size, where LLVM computes the next address for every instruction length
/// before each dispatch.
pub(crate) fn tail_calls(profile: &str) -> [String; 3] {
    let setting = format!("profile.{profile}.package.pulley-interpreter.rustflags = ['--cfg=pulley_tail_calls']");
    ["-Zprofile-rustflags".into(), "--config".into(), setting]
}

/// Writes a target spec that is Rust's own except that it allows omitting the frame pointer, and returns its path. On
/// Thumb the frame pointer takes one of eight registers, and no flag frees it.
pub(crate) fn without_frame_pointer(target: &str) -> Result<String> {
    let mut rustc = rustc();
    rustc.args(["-Zunstable-options", "--print", "target-spec-json", "--target", target]).env("RUSTC_BOOTSTRAP", "1");
    let text = output(&mut rustc)?.replace(r#""frame-pointer": "always""#, r#""frame-pointer": "may-omit""#);
    let file = target_dir().join(format!("{target}.json"));
    if !fs::read_to_string(&file).is_ok_and(|before| before == text) {
        fs::write(&file, text)?;
    }
    Ok(file.display().to_string())
}
