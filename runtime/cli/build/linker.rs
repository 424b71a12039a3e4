//! Linker options that make an optimised binary smaller. `cargo install --git` does not read `.cargo/config.toml`, and a
//! profile cannot hold them.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

const OPTIONS: [&str; 2] = [
    // Merges identical functions, which each crate has its own copy of without LTO. GNU ld lacks it.
    "-Wl,--icf=all",
    // Stores relocations as a bitmap. Loading them needs glibc 2.36 or musl 1.2.4.
    "-Wl,-z,pack-relative-relocs",
];

/// Passes the linker each of the [`OPTIONS`] that works on this machine.
pub(crate) fn shrink_binary() {
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|actual| actual == value);
    let is_native_linux = is("CARGO_CFG_TARGET_OS", "linux") && env::var("HOST") == env::var("TARGET");
    // On 32-bit Arm, LLD merges functions that refer to different constants.
    if !(is("PROFILE", "release") && is_native_linux && is("CARGO_CFG_TARGET_POINTER_WIDTH", "64")) {
        return;
    }

    for option in OPTIONS.into_iter().filter(|option| probe(option).is_some()) {
        println!("cargo::rustc-link-arg-bins={option}");
    }
}

/// Links a program with the option and the user's own settings, and runs it. Returns `None` if either fails.
fn probe(option: &str) -> Option<()> {
    let program = PathBuf::from(env::var_os("OUT_DIR")?).join("probe");
    let source = program.with_extension("rs");
    // Formatting calls through a vtable, which works only if the relocations were applied.
    fs::write(&source, r#"fn main() { println!("{:?}", std::env::args()); }"#).ok()?;

    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(flags.split_terminator('\x1f')).arg(format!("-Clink-arg={option}"));
    rustc.arg(source).arg("-o").arg(&program);

    let succeeds = |mut command: Command| command.output().is_ok_and(|output| output.status.success());
    (succeeds(rustc) && succeeds(Command::new(program))).then_some(())
}
