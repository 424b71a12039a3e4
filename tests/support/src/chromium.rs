//! Runs the scripts in `tests/browser`, which use the status page in Chromium.

use std::path::{Path, PathBuf};
use std::process::Command;

use husk_prerequisites::{BROWSER, find_program};
use serde_json::Value;

use crate::husk::target_tmp;

/// The programs that the scripts need.
pub struct Chromium {
    node: PathBuf,
    playwright: PathBuf,
    browser: PathBuf,
}

/// Returns the directory to which the scripts write screenshots.
pub fn screenshots() -> PathBuf {
    target_tmp().join("status-page")
}

impl Chromium {
    /// Finds the programs, or reports the current test as skipped.
    pub fn find() -> Option<Self> {
        let find = || {
            // The program is a symlink into the directory of its package.
            let playwright = find_program("playwright-core")?.canonicalize().ok()?.parent()?.to_owned();
            Some(Self { node: find_program("node")?, playwright, browser: find_program("chromium")? })
        };
        BROWSER.check_some(find())
    }

    /// Runs a script against the server of a kubeconfig, and returns its standard error if it fails. The browser
    /// writes its own files to the kubeconfig's directory.
    pub fn run(&self, script: &str, kubeconfig: &Path, mut settings: Value) -> Result<(), String> {
        for (name, path) in [
            ("playwright", self.playwright.as_path()),
            ("chromium", &self.browser),
            ("kubeconfig", kubeconfig),
            ("screenshots", &screenshots()),
        ] {
            settings[name] = path.to_str().expect("UTF-8").into();
        }
        let mut node = Command::new(&self.node);
        node.arg(crate::husk::root().join("tests/browser").join(script)).arg(settings.to_string());
        let output = node.env("HOME", kubeconfig.parent().expect("a directory")).output().expect("node starts");
        let is_done = output.status.success() && output.stdout == b"done\n";
        if is_done { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }
}
