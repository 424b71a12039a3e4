//! Runs the toolbox natively and captures its output and exit code.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// The result of one run of the toolbox.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) code: Option<i32>,
}

/// Runs the toolbox with these arguments in a directory.
pub(crate) fn toolbox(dir: &Path, args: &[&str], input: &str) -> Run {
    let mut child = Command::new(env!("CARGO_BIN_EXE_toolbox"))
        .args(args)
        .current_dir(dir)
        .env_clear()
        .env("HOSTNAME", "pod-1")
        .env("HOME", "/home/me")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the toolbox is built with the test");
    // A script that reads nothing closes its input early.
    let _ = child.stdin.take().expect("stdin is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("the process was started");
    Run {
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        code: output.status.code(),
    }
}

/// Runs each script and checks its output and exit code. All mismatches are reported together.
pub(crate) fn check(cases: &[(&str, &str, i32)]) {
    let mut failures = String::new();
    for (script, stdout, code) in cases {
        let dir = tempfile::tempdir().expect("temporary directories can be made");
        let run = toolbox(dir.path(), &["sh", "-c", script], "");
        if run.stdout != *stdout || run.code != Some(*code) {
            failures.push_str(&format!("\n--- {script}\nexpected {stdout:?} and {code}, got {run:?}\n"));
        }
    }
    assert!(failures.is_empty(), "{failures}");
}
