//! Estimates the size of `husk` on the board with the tightest budget, without compiling it.
//!
//! The estimate scales the last measurement by the amount of source code. Only the board's build and tests are exact,
//! so they enforce the budget and the estimate only warns.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

use super::board::{Board, boards_dir, read};
use super::husk::Program;
use crate::sbom::linked_crates;

const BOARD: &str = "virt-aarch64";

/// The last measurement of the board. `measured.toml` documents each value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Measured {
    binary: u64,
    footprint: u64,
    source: u64,
    dependencies: usize,
}

impl Measured {
    /// Returns the estimated footprint for another amount of source code.
    fn estimate(&self, source: u64) -> u64 {
        self.footprint + self.binary * source / self.source - self.binary
    }

    /// Returns the reasons for measuring the board again.
    fn warnings(&self, source: u64, dependencies: usize, budget: u64) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        if self.estimate(source) > budget {
            warnings.push("the estimated footprint exceeds the budget");
        }
        if dependencies > self.dependencies {
            warnings.push("husk has new dependencies of unknown size");
        }
        warnings
    }
}

/// Prints the estimate, and warns if the board may have outgrown its budget since it was measured.
pub(crate) fn report() -> Result<()> {
    let board = Board::find(BOARD)?;
    let budget =
        board.budget.running.as_ref().and_then(|running| running.footprint).context("budget.toml has no footprint")?;
    let file = boards_dir().join(BOARD).join("measured.toml");
    let measured: Measured = read(&file)?;

    let mut source = 0;
    let mut dependencies = 0;
    for linked in linked_crates(&board.target, &Program::Husk.for_sbom(&board))?.values() {
        match &linked.directory {
            Some(directory) => source += crate_bytes(&directory.join("src"), &linked.features)?,
            None => dependencies += 1,
        }
    }

    eprintln!("size: source = {source}, dependencies = {dependencies}");
    eprintln!("size: {BOARD}: an estimated footprint of {} of {budget} bytes", measured.estimate(source));
    for warning in measured.warnings(source, dependencies, budget) {
        eprintln!("warning: {BOARD}: {warning}; measure the board again as {} describes", file.display());
    }
    Ok(())
}

/// Returns the amount of code that is compiled with `features` for the library in `src`, or else for its program.
fn crate_bytes(src: &Path, features: &[String]) -> Result<u64> {
    let library = src.join("lib.rs");
    let root = if library.is_file() { library } else { src.join("main.rs") };
    module_bytes(&root, src, features)
}

/// Returns the amount of code in `file` and in its enabled submodules, whose files are in `directory`.
fn module_bytes(file: &Path, directory: &Path, features: &[String]) -> Result<u64> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut bytes = code_bytes(&text);

    for name in enabled_modules(&text, features) {
        let nested = directory.join(name);
        if let Some(file) = [nested.with_extension("rs"), nested.join("mod.rs")].iter().find(|file| file.is_file()) {
            bytes += module_bytes(file, &nested, features)?;
        }
    }
    Ok(bytes)
}

/// Returns the names in the `mod NAME;` declarations of a file, except those that an attribute disables.
fn enabled_modules<'a>(text: &'a str, features: &[String]) -> Vec<&'a str> {
    let mut names = Vec::new();
    let mut is_enabled = true;

    for line in code_lines(text) {
        if line.starts_with("#[") {
            is_enabled &= !disables(line, features);
            continue;
        }

        let declaration = line.strip_suffix(';').and_then(|line| line.split_once("mod "));
        if let Some((visibility, name)) = declaration
            && (visibility.is_empty() || visibility.starts_with("pub"))
            && is_enabled
        {
            names.push(name);
        }
        is_enabled = true;
    }
    names
}

/// Returns whether an attribute requires tests or a disabled feature. All other conditions count as true.
fn disables(attribute: &str, features: &[String]) -> bool {
    let Some(condition) = attribute.strip_prefix("#[cfg(") else { return false };
    if condition.contains("any(") || condition.contains("not(") {
        return false;
    }

    condition.split(['(', ',', ')']).map(str::trim).any(|term| match term.strip_prefix("feature = ") {
        Some(name) => !features.iter().any(|feature| feature == name.trim_matches('"')),
        None => term == "test",
    })
}

fn code_bytes(text: &str) -> u64 {
    code_lines(text).map(|line| line.len() as u64).sum()
}

/// Returns the trimmed lines of a file, without its comments and its unit tests.
fn code_lines(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split_once("\n#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code);
    code.lines().map(str::trim).filter(|line| !line.starts_with("//"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_beyond_the_budget_and_new_dependencies_warn() {
        let measured = Measured { binary: 1000, footprint: 1200, source: 500, dependencies: 7 };
        assert_eq!(measured.estimate(450), 1100);
        assert_eq!(measured.estimate(550), 1300);

        assert_eq!(measured.warnings(550, 7, 1300), [""; 0]);
        assert_eq!(measured.warnings(551, 6, 1300), ["the estimated footprint exceeds the budget"]);
        assert_eq!(measured.warnings(500, 8, 1300), ["husk has new dependencies of unknown size"]);
    }

    #[test]
    fn modules_for_tests_and_disabled_features_are_omitted() {
        let text = r#"
            #[cfg(feature = "tools")]
            /// Text.
            #[doc(hidden)]
            pub mod card;
            mod plain;
            #[cfg(all(feature = "cluster", feature = "tools"))]
            mod fleet;
            #[cfg(all(target_os = "linux", feature = "cluster"))]
            pub(crate) mod join;
            #[cfg(not(feature = "tools"))]
            mod fallback;
            #[cfg(test)]
            mod fault_tests;"#;

        assert_eq!(enabled_modules(text, &["cluster".to_owned()]), ["plain", "join", "fallback"]);
    }

    #[test]
    fn only_files_of_enabled_modules_count() {
        let src = tempfile::tempdir().expect("a directory");
        let counted = [("lib.rs", "mod a;"), ("a/mod.rs", "mod b;"), ("a/b.rs", "mod c;"), ("a/b/c.rs", "fn f() {}")];

        fs::create_dir_all(src.path().join("a/b")).expect("created");
        for (file, text) in counted.into_iter().chain([("main.rs", "fn main() {}"), ("a/unused.rs", "fn g() {}")]) {
            fs::write(src.path().join(file), text).expect("written");
        }

        assert_eq!(crate_bytes(src.path(), &[]).expect("counted"), 3 * 6 + 9);
    }

    #[test]
    fn comments_and_tests_do_not_count() {
        assert_eq!(code_bytes("/// Text.\n    mod a;\n\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n"), 6);
    }
}
