//! Builds the programs in `tests/compute`, for WebAssembly and for this machine.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::clang::Clang;
use crate::run::{cargo, output, root, run, run_quietly, target_dir};
use crate::toolchain::{Toolchain, WASIP1};
use crate::{packages, setup};

/// The flags of the C and C++ compilers. Their warnings are the linter.
const C_FLAGS: [&str; 4] = ["-O2", "-Wall", "-Wextra", "-Werror"];

/// The programs of one language.
pub struct Suite {
    /// The name of the language, in lower case.
    pub language: &'static str,
    /// The programs as a Wasm module.
    pub module: PathBuf,
    /// The programs as an executable for this machine.
    pub native: PathBuf,
}

impl Suite {
    fn new(language: &'static str) -> Self {
        let native = build_dir().join(format!("programs-{language}"));
        Self { language, module: native.with_extension("wasm"), native }
    }
}

/// Returns the manifest of the Rust programs, which are a separate workspace.
pub(crate) fn manifest() -> PathBuf {
    sources().join("Cargo.toml")
}

/// Runs the linters of all four languages.
pub(crate) fn lint() -> Result<()> {
    run(for_rust(cargo(), "clippy").args(["--all-targets", "--", "-D", "warnings"]))?;
    setup::clang()?;
    for (source, standard) in [("c/programs.c", "-std=gnu17"), ("cpp/programs.cpp", "-std=c++17")] {
        run(Command::new(Clang::require()?.program)
            .args(C_FLAGS)
            .args([standard, "-fsyntax-only"])
            .arg(sources().join(source)))?;
    }

    let unformatted = output(go("gofmt")?.args(["-l", "."]))?;
    ensure!(unformatted.is_empty(), "{unformatted} is not formatted; run gofmt");
    run(go("go")?.arg("vet"))
}

/// Builds the programs, starting with those in Rust.
pub fn build() -> Result<Vec<Suite>> {
    fs::create_dir_all(build_dir())?;
    setup::clang()?;
    setup::cxx()?;

    let c = build_with_clang("c", "c/programs.c", &[])?;
    // A wasi-sdk has its own C++ library.
    if std::env::var_os("WASI_SDK_PATH").is_none() {
        packages::install(&["libc++-dev-wasm32"])?;
    }
    let cpp = build_with_clang("cpp", "cpp/programs.cpp", &["--driver-mode=g++", "-std=c++17", "-fno-exceptions"])?;
    Ok(vec![build_rust()?, c, cpp, build_go()?])
}

fn build_rust() -> Result<Suite> {
    setup::targets(&[WASIP1])?;
    let wasm_cargo = Toolchain::require(WASIP1)?.cargo(WASIP1);
    run_quietly(for_rust(wasm_cargo, "build").args(["--release", "--target", WASIP1]))?;
    run_quietly(for_rust(cargo(), "build").arg("--release"))?;

    let module = build_dir().join(WASIP1).join("release/programs.wasm");
    Ok(Suite { language: "rust", module, native: build_dir().join("release/programs") })
}

fn build_with_clang(language: &'static str, source: &str, flags: &[&str]) -> Result<Suite> {
    let (suite, clang) = (Suite::new(language), Clang::require()?);
    for (mut compiler, program) in [(clang.command(), &suite.module), (Command::new(&clang.program), &suite.native)] {
        run(compiler.args(flags).args(C_FLAGS).arg(sources().join(source)).arg("-o").arg(program))?;
    }
    Ok(suite)
}

fn build_go() -> Result<Suite> {
    let suite = Suite::new("go");
    run(go("go")?.args(["build", "-o"]).arg(&suite.module).env("GOOS", "wasip1").env("GOARCH", "wasm"))?;
    run(go("go")?.args(["build", "-o"]).arg(&suite.native))?;
    Ok(suite)
}

/// Returns a program of the pinned Go toolchain.
fn go(program: &str) -> Result<Command> {
    let mut command = Command::new(setup::languages::go()?[0].join(program));
    command.current_dir(sources().join("go")).env_remove("GOROOT").env("CGO_ENABLED", "0");
    command.env("GOTOOLCHAIN", "local").env("GOFLAGS", "-buildvcs=false");
    Ok(command)
}

fn for_rust(mut cargo: Command, subcommand: &str) -> Command {
    cargo.args([subcommand, "--manifest-path"]).arg(manifest()).arg("--target-dir").arg(build_dir());
    cargo
}

fn sources() -> PathBuf {
    root().join("tests/compute")
}

/// Returns the directory of the compiled programs.
pub fn build_dir() -> PathBuf {
    target_dir().join("compute")
}
