//! The linter, the type checker and the browser for the status page.

use std::env;
use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;

use crate::missing::{self, Missing};
use crate::run::{root, run};
use crate::{debian, setup};

/// The directory with the browser test and the list of the npm packages.
const TESTS: &str = "tests/browser";
/// The directory with the source of the status page.
const PAGE: &str = "runtime/apiserver/ui";
/// The script that runs atomic instructions in Node.js.
const ORACLE: &str = "runtime/compiler/tests/atomics/oracle.mjs";

/// Runs oxlint, and checks the page's type annotations with TypeScript.
pub(crate) fn lint() -> Result<()> {
    let path = tools()?;
    let tool = |name: &str| {
        let mut command = Command::new(name);
        command.env("PATH", &path).current_dir(root());
        command
    };
    run(tool("oxlint").args(["--deny-warnings", "--deny", "suspicious", "--no-ignore", PAGE, TESTS, ORACLE]))?;
    run(tool("tsc").args(["--project", PAGE]))
}

/// Installs Chromium and Playwright if they are missing, and returns the `PATH` for the tests that use them.
/// Returns `None` if that fails outside CI.
pub(crate) fn install() -> Result<Option<OsString>> {
    setup::optional("chromium", debian::program("chromium", "chromium").map(drop))?;
    match tools() {
        Ok(path) => Ok(Some(path)),
        Err(error) => missing::warn(Err(error)).map(|()| None),
    }
}

/// Installs Node.js and the npm packages into the cache, and returns a `PATH` that starts with them.
fn tools() -> Result<OsString> {
    let mut programs = setup::languages::npm_packages(&root().join(TESTS))
        .map_err(|cause| Missing::tool("Node.js with Playwright, oxlint and TypeScript", &cause))?;
    programs.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    Ok(env::join_paths(programs)?)
}
