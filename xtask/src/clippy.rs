//! Clippy as the compiler of a workspace's own crates, so that one pass builds and lints them.
//!
//! `cargo clippy` would check every dependency a second time. Cargo keeps the warnings of a crate, and repeats them in
//! later builds.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::missing::Missing;
use crate::run::{clippy_driver, line};

/// Runs a `cargo build` that [uses Clippy](crate::run::use_clippy), and fails if it has warnings.
pub(crate) fn deny_warnings(build: &mut Command) -> Result<()> {
    build.arg("--message-format=json").stderr(Stdio::inherit());
    let output = build.output().context("could not start cargo")?;

    // A library reports each warning again when it is compiled with its unit tests.
    let mut findings: Vec<_> = String::from_utf8_lossy(&output.stdout).lines().filter_map(finding).collect();
    findings.sort();
    findings.dedup();

    let findings = findings.concat();
    ensure!(output.status.success(), "`{}` failed ({}):\n{findings}", line(build), output.status);
    ensure!(findings.is_empty(), "the build has warnings:\n{findings}");
    clippy_driver().map(drop).ok_or_else(|| Missing::error("Clippy is missing; run `rustup component add clippy`"))
}

/// Returns the text of a line of Cargo's output, if it is a diagnostic.
fn finding(line: &str) -> Option<String> {
    let record: Value = serde_json::from_str(line).ok()?;
    record["message"]["rendered"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use husk_prerequisites::CLIPPY;

    use super::*;
    use crate::run::{output, workspace};

    #[test]
    fn lint_of_an_earlier_build_fails_only_the_check() {
        let Some(_) = CLIPPY.check_some(clippy_driver()) else { return };
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
        let build = || {
            let mut command = workspace("build");
            command.args(["--target-dir", "target"]).current_dir(&dir);
            command
        };

        write("Cargo.toml", "[workspace]\n[package]\nname = 'sample'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n");
        write("lib.rs", "pub fn same(a: u8) -> bool { a == a }");
        output(&mut build()).expect("a lint that Clippy denies by default does not stop a build");

        let error = deny_warnings(&mut build()).expect_err("a warning").to_string();
        assert!(error.contains("eq_op"), "{error}");

        write("lib.rs", "pub fn same(a: u8, b: u8) -> bool { a == b }");
        deny_warnings(&mut build()).expect("no warning");
    }
}
