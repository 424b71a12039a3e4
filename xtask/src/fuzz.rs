//! `cargo xtask fuzz`: builds and runs the fuzz targets.
//!
//! `tests/fuzz` is an ordinary cargo-fuzz project. This task compiles its targets with cargo-fuzz's flags, which any
//! stable compiler accepts, and runs libFuzzer directly, so it needs only a C++ compiler.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use pico_args::Arguments;

use crate::run::{cargo, output, root, run, target_dir};
use crate::{Task, reject_extra_args, setup};

pub(crate) const TASK: Task = Task {
    name: "fuzz",
    summary: "Fuzz the handling of manifests, checkpoints and node lifecycles",
    help: "\
Usage: cargo xtask fuzz [TARGET...] [--seconds N | --runs N] [--address] [-- LIBFUZZER OPTIONS]
       cargo xtask fuzz --short

Targets are the files in tests/fuzz/fuzz_targets; all are run in sequence if
none is named. Each runs for 60 seconds by default. Inputs that add coverage are kept
in target/fuzz/corpus/TARGET and seed the next run. A failing input is written to
target/fuzz/artifacts/TARGET; replay it with

  cargo xtask fuzz TARGET -- target/fuzz/artifacts/TARGET/FILE

  --seconds N   stop each target after N seconds
  --runs N      stop each target after N inputs
  --short       run clippy, then each target on 500 fixed inputs
  --address     use AddressSanitizer: slower, but finds memory errors in the unsafe code of dependencies
  --            pass the remaining arguments to libFuzzer: -help=1 lists its options; a file is run once

libFuzzer needs a C++ compiler. The directory is a cargo-fuzz project
as well: with cargo-fuzz installed, `RUSTC_BOOTSTRAP=1 cargo fuzz run --fuzz-dir tests/fuzz -s none TARGET`.",
    run: fuzz,
};

/// Additional seed directories of each target, besides its own corpus.
const SEEDS: &[(&str, &[&str])] = &[("manifest", &["examples/pods", "tests/manifests"])];

/// The flags that cargo-fuzz compiles with.
const COVERAGE: &[&str] = &[
    "--cfg",
    "fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
];

/// Limits for each input. They are generous, so an input that exceeds one is a finding.
const LIMITS: &[&str] = &["-timeout=30", "-rss_limit_mb=2048", "-malloc_limit_mb=512", "-max_len=65536"];

/// How the targets are compiled.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Build {
    /// Unoptimized: builds in half the time and runs at half the speed.
    Quick,
    Optimised,
    /// Optimised, with AddressSanitizer.
    Address,
}

fn fuzz(mut arguments: Arguments) -> Result<()> {
    if arguments.contains("--short") {
        reject_extra_args(arguments)?;
        return short();
    }
    let address = arguments.contains("--address");
    let runs: Option<u64> = arguments.opt_value_from_str("--runs")?;
    let seconds: Option<u64> = arguments.opt_value_from_str("--seconds")?;
    let mut names = arguments.finish();
    let options = match names.iter().position(|name| name == "--") {
        Some(at) => names.split_off(at).split_off(1),
        None => Vec::new(),
    };
    if let Some(option) = names.iter().find(|name| name.to_string_lossy().starts_with('-')) {
        bail!("unexpected argument {option:?}; libFuzzer options go after `--`");
    }
    let chosen = choose(&names)?;
    let limit = match (runs, seconds) {
        (Some(_), Some(_)) => bail!("--runs cannot be used with --seconds; remove one of them"),
        (Some(runs), None) => format!("-runs={runs}"),
        (None, seconds) => format!("-max_total_time={}", seconds.unwrap_or(60)),
    };
    let bin = build(if address { Build::Address } else { Build::Optimised })?;
    for target in &chosen {
        let mut options = options.clone();
        options.insert(0, limit.clone().into());
        run_target(&bin, target, &scratch("corpus", target)?, &options)?;
    }
    Ok(())
}

/// Runs each target on a small, fixed set of inputs, for `cargo xtask test --all`.
pub(crate) fn short() -> Result<()> {
    clippy()?;
    let bin = build(Build::Quick)?;
    for target in &targets()? {
        // Start with an empty corpus, so that the run is deterministic.
        let corpus = scratch("short", target)?;
        fs::remove_dir_all(&corpus)?;
        fs::create_dir(&corpus)?;
        run_target(
            &bin,
            target,
            &corpus,
            &["-runs=500".into(), "-seed=1".into(), "-verbosity=0".into(), "-print_final_stats=1".into()],
        )?;
    }
    Ok(())
}

/// Runs clippy on the fuzz targets.
fn clippy() -> Result<()> {
    run(targets_cargo("clippy", Build::Quick)?.args(["--all-targets", "--", "-D", "warnings"]))
}

/// Returns the manifest of the fuzz project.
pub(crate) fn manifest() -> PathBuf {
    project().join("Cargo.toml")
}

fn project() -> PathBuf {
    root().join("tests/fuzz")
}

fn targets() -> Result<Vec<String>> {
    let directory = project().join("fuzz_targets");
    let files = directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))?;
    let name = |file: fs::DirEntry| Some(file.path().file_stem()?.to_str()?.to_owned());
    let mut names: Vec<String> = files.flatten().filter_map(name).collect();
    names.sort();
    Ok(names)
}

fn choose(names: &[OsString]) -> Result<Vec<String>> {
    let all = targets()?;
    if names.is_empty() {
        return Ok(all);
    }
    let find_target = |name: &OsString| {
        let target = all.iter().find(|target| name == target.as_str()).cloned();
        target.with_context(|| format!("unknown target {name:?}; the targets are {}", all.join(", ")))
    };
    names.iter().map(find_target).collect()
}

/// Returns a cargo command with the flags for the fuzz targets.
///
/// An explicit `--target`, even the host's, keeps cargo from applying the flags to build scripts and proc macros.
fn targets_cargo(verb: &str, mode: Build) -> Result<Command> {
    setup::cxx()?;
    let host = host()?;
    let mut flags: Vec<&str> = COVERAGE.to_vec();
    let mut command = cargo();
    command.arg(verb).arg("--manifest-path").arg(manifest()).args(["--target", &host]).arg("--target-dir").arg(dir());
    if mode != Build::Quick {
        command.arg("--release");
    }
    if mode == Build::Address {
        // Every compiler ships the sanitizer runtime, but the flag is nightly-only.
        flags.push("-Zsanitizer=address");
        command.env("RUSTC_BOOTSTRAP", "1");
    }
    command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
    Ok(command)
}

/// Builds all targets and returns the directory of the binaries.
fn build(mode: Build) -> Result<PathBuf> {
    run(&mut targets_cargo("build", mode)?)?;
    Ok(dir().join(host()?).join(if mode == Build::Quick { "debug" } else { "release" }))
}

/// Runs a target until it reaches the limit in `options` or finds a failure. New inputs are kept in `corpus`.
fn run_target(bin: &Path, target: &str, corpus: &Path, options: &[OsString]) -> Result<()> {
    let artifacts = scratch("artifacts", target)?;
    let mut command = Command::new(bin.join(target));
    command.current_dir(root()).args(LIMITS).args(options);
    command.arg(format!("-artifact_prefix={}/", artifacts.display()));
    let dictionary = project().join("dictionaries").join(target).with_extension("dict");
    if dictionary.is_file() {
        command.arg(format!("-dict={}", dictionary.display()));
    }
    let replays_files = options.iter().any(|option| !option.to_string_lossy().starts_with('-'));
    if !replays_files {
        // libFuzzer reads all directories and writes new inputs to the first.
        let seeds = SEEDS.iter().filter(|(name, _)| *name == target).flat_map(|(_, directories)| *directories);
        let checked_in_corpus = project().join("corpus").join(target);
        command
            .arg(corpus)
            .args(checked_in_corpus.is_dir().then_some(checked_in_corpus))
            .args(seeds.map(|directory| root().join(directory)));
    }
    eprintln!("fuzz: {target}");
    run(&mut command).with_context(|| {
        format!(
            "target {target} failed; the input is in {0} (see above).\n\
             `cargo xtask fuzz {target} -- FILE` replays it; add -minimize_crash=1 -runs=10000 before FILE to minimize it",
            artifacts.display()
        )
    })
}

/// Creates and returns the working directory `name` of a target.
fn scratch(name: &str, target: &str) -> Result<PathBuf> {
    let directory = dir().join(name).join(target);
    fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    Ok(directory)
}

fn dir() -> PathBuf {
    target_dir().join("fuzz")
}

/// Returns the host's target triple.
fn host() -> Result<String> {
    let version = output(cargo().args(["--version", "--verbose"]))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("`cargo --version --verbose` printed no host triple")?.to_owned())
}
