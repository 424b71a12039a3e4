//! Compiling for boards, where every byte counts.
//!
//! Rust's library is compiled with the program, for size. The one that is handed out is made for speed, and its tables for unwinding
//! make the linker keep such tables for all the rest: 1.7 MB on aarch64. That takes flags which are not stable, so that a new compiler
//! may ask for a change here; the sources need none of them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::{env, fs};

use anyhow::{Context, Result, bail};

use crate::debian;
use crate::run::{cargo, output, root, run, target_dir};
use crate::sysroot::Compiler;
use crate::toolchain::{Source, rust_lld, sysroot_in_use};

/// For all that is compiled.
const FLAGS: &[&str] = &[
    // Nobody unwinds: a panic ends the program.
    "-Cforce-unwind-tables=no",
    // A panic says its message and its file.
    "-Zlocation-detail=file",
    // What derives `Debug` says its name and not its fields.
    "-Zfmt-debug=shallow",
    // Names that say which types a function was made for, for who looks at what takes the room.
    "-Csymbol-mangling-version=v0",
    "-Clinker-flavor=ld.lld",
    // One function in place of several that are the same.
    "-Clink-arg=--icf=all",
    "-Clink-arg=-O2",
];

/// For the program itself, when all is made machine code together. Each was measured; together they are a thirtieth.
pub(crate) const AT_THE_END: &[&str] = &[
    // What repeats itself is looked for everywhere. Once: for Arm with 32 bits, LLVM 22 loses the link register in a second round.
    "-Cllvm-args=-enable-machine-outliner=always",
    // Loops are not made faster with more code.
    "-Cllvm-args=-disable-machine-licm -disable-lsr",
    // What is called once is inlined however big it is, and hardly anything else.
    "-Cllvm-args=-inline-instr-cost=1 -inline-threshold=1 -inline-call-penalty=0",
    "-Cllvm-args=-split-spill-mode=size",
];

/// `cargo VERB` for a target, with these crates of Rust's library and more flags for rustc.
pub(crate) fn cargo_for(verb: &str, target: &str, library: &str, more: &[&str]) -> Result<Command> {
    let mut flags: Vec<String> = FLAGS.iter().chain(more).map(ToString::to_string).collect();
    flags.push(format!("-Clinker={}", rust_lld()?.display()));
    let (mut command, sources) = with_sources()?;
    // No path of this machine is in the program.
    let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")));
    let registries = home.into_iter().flat_map(|home| home.join("registry/src").read_dir()).flatten().flatten();
    let places = registries.map(|registry| registry.path()).chain([sources, root()]);
    flags.extend(places.map(|place| format!("--remap-path-prefix={}=", place.display())));
    command.args([
        verb,
        "--target",
        target,
        &format!("-Zbuild-std={library}"),
        "-Zbuild-std-features=optimize_for_size",
    ]);
    command.env("RUSTC_BOOTSTRAP", "1").env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    Ok(command)
}

/// A file that describes a target as Rust has it, but for the frame pointer: on Thumb that is one of eight registers, and no flag frees it.
pub(crate) fn without_frame_pointer(target: &str) -> Result<String> {
    let mut ask = Command::new("rustc");
    ask.args(["-Zunstable-options", "--print", "target-spec-json", "--target", target]).env("RUSTC_BOOTSTRAP", "1");
    let text = output(&mut ask)?.replace(r#""frame-pointer": "always""#, r#""frame-pointer": "may-omit""#);
    let file = target_dir().join(format!("{target}.json"));
    if !fs::read_to_string(&file).is_ok_and(|before| before == text) {
        fs::write(&file, text)?;
    }
    Ok(file.display().to_string())
}

/// A cargo whose compiler has the sources of its library, and where they are.
fn with_sources() -> Result<(Command, PathBuf)> {
    const SOURCES: &str = "lib/rustlib/src/rust/library";
    // Two rustups at once get in each other's way.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock();
    for source in Source::allowed()? {
        match source {
            Source::Rustup => {
                let sources = sysroot_in_use()?.join(SOURCES);
                if sources.is_dir() || run(Command::new("rustup").args(["component", "add", "rust-src"])).is_ok() {
                    return Ok((cargo(), sources));
                }
            }
            Source::Debian if debian::is_debian() => {
                debian::install(debian::RUST_PACKAGES)?;
                let compiler = Compiler::find()?.context("Debian's compiler is not under /usr")?;
                return Ok((compiler.cargo(), Path::new("/usr").join(SOURCES)));
            }
            Source::Debian => {}
        }
    }
    bail!("the sources of Rust's library are missing: rustup component add rust-src")
}
