//! Helpers for running commands and locating directories.

use std::env;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail};
use serde_json::json;

/// The binaries of the workspace that tests start.
const TESTED_BINARIES: &[&str] = &["husk", "husk-compiler", "demo-site", "local-cluster"];

/// Returns the root of the workspace.
pub fn root() -> PathBuf {
    // `cargo xtask` sets the variable at run time, so it is correct even if the repository has moved.
    let xtask =
        env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    xtask.parent().map_or_else(|| xtask.clone(), Path::to_path_buf)
}

/// Returns this workspace's target directory.
pub fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// Returns the cache directory, which survives `cargo clean`.
pub(crate) fn cache_dir() -> Result<PathBuf> {
    husk_prerequisites::cache_dir().context("no home directory: set HOME or XDG_CACHE_HOME")
}

/// Returns a command for the cargo that started this process.
pub fn cargo() -> Command {
    tool(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Returns a command for the compiler that Cargo uses.
pub(crate) fn rustc() -> Command {
    Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
}

/// Returns a command for a build tool, without the variables that `cargo run` sets for this package.
///
/// Some build scripts (ring's) depend on those variables, so their crates would be rebuilt whenever cargo and xtask
/// alternate.
pub(crate) fn tool(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // Incremental code would differ from the released one. Only `use_clippy` passes the setting on.
    command.current_dir(root()).env_remove("CARGO_INCREMENTAL");
    let is_package_variable = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(is_package_variable) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns a Cargo command that compiles in a whole workspace, with Clippy.
pub(crate) fn workspace(subcommand: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--workspace"]);
    use_clippy(&mut command);
    command
}

/// Builds a binary of the workspace and returns its path.
///
/// Builds with `--workspace`, because for a single package cargo would select other features for shared dependencies,
/// including wasmtime, and compile them again. An example is included so that cargo selects the same features as for
/// tests.
pub fn build(binary: &str) -> Result<PathBuf> {
    build_binaries(&[binary])?;
    Ok(target_dir().join("debug").join(binary))
}

/// Builds the [`TESTED_BINARIES`].
pub(crate) fn build_tested_binaries() -> Result<()> {
    build_binaries(TESTED_BINARIES)
}

fn build_binaries(binaries: &[&str]) -> Result<()> {
    let selection = binaries.iter().flat_map(|binary| ["--bin", binary]);
    run_with_progress(workspace("build").args(selection).args(["--example", "clock"]))
}

/// Builds a binary for long runs: optimised, with all assertions enabled.
pub(crate) fn build_for_long_run(package: &str, binary: &str) -> Result<PathBuf> {
    run_quietly(cargo().args(["build", "--profile", "long", "--package", package, "--bin", binary]))?;
    Ok(target_dir().join("long").join(binary))
}

/// Searches `PATH` for a program.
pub fn which(program: &str) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Runs a command to completion, inheriting the terminal.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("could not start {}", program(command)))?;
    if !status.success() {
        bail!("`{}` failed ({status})", line(command));
    }
    Ok(())
}

/// Runs a command and returns its standard output.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("could not start {}", program(command)))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        bail!("`{}` failed ({}): {}", line(command), output.status, message.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// Runs a cargo command and forwards its messages except `Finished`, so that an up-to-date build prints nothing.
pub fn run_quietly(command: &mut Command) -> Result<()> {
    let colour = if std::io::stderr().is_terminal() { "always" } else { "never" };
    let mut child = command
        .env("CARGO_TERM_COLOR", colour)
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("could not start {}", program(command)))?;
    if let Some(stderr) = child.stderr.take() {
        for message in BufReader::new(stderr).lines() {
            let message = message?;
            if !message.contains("Finished") {
                eprintln!("{message}");
            }
        }
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("`{}` failed ({status})", line(command));
    }
    Ok(())
}

/// Runs a cargo command with its progress bar, or like [`run_quietly`] if there is no terminal.
fn run_with_progress(command: &mut Command) -> Result<()> {
    if std::io::stderr().is_terminal() { run(command) } else { run_quietly(command) }
}

/// Formats a command line for messages.
pub fn line(command: &Command) -> String {
    let arguments = command.get_args().map(|argument| argument.to_string_lossy().into_owned());
    std::iter::once(program(command)).chain(arguments).collect::<Vec<_>>().join(" ")
}

fn program(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    name.to_string_lossy().into_owned()
}

/// Makes a command of Cargo or nextest compile with Clippy, if that is installed, and at the lowest cost for a first
/// build. Commands share the workspace's compiled crates only if they agree in this.
pub(crate) fn use_clippy(command: &mut Command) {
    if env::var_os("CARGO_INCREMENTAL").is_none_or(|value| value != "1") {
        command.args(["--config", "profile.dev.incremental=false", "--config", "profile.dev.codegen-units=1"]);
    } else {
        command.env("CARGO_INCREMENTAL", "1");
    }

    let Some(driver) = clippy_driver() else { return };

    // As an environment variable, the setting would also reach the builds that tests start.
    command.arg("--config").arg(format!("build.rustc-workspace-wrapper={}", json!(driver)));
    // A lint that a newer Clippy denies must not stop the demo.
    command.env("CLIPPY_ARGS", "--cap-lints=warn");
}

pub(crate) fn clippy_driver() -> Option<PathBuf> {
    // rustup has a proxy on the `PATH` even if the component is missing.
    Some(sysroot_in_use().ok()?.join("bin/clippy-driver")).filter(|driver| driver.is_file())
}

/// Returns the sysroot of the `rustc` that cargo uses.
pub(crate) fn sysroot_in_use() -> Result<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    if let Some(found) = FOUND.get() {
        return Ok(found.clone());
    }
    let sysroot = PathBuf::from(output(rustc().args(["--print", "sysroot"]))?);
    Ok(FOUND.get_or_init(|| sysroot).clone())
}
