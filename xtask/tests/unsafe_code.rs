//! Every package without unsafe code forbids it, so that a reviewer can skip those packages when auditing it.

use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};

/// The directories that contain packages.
const PARENTS: [&str; 7] = [".", "boards/mcu", "examples/guests", "images", "runtime", "tests", "tests/guests"];

#[test]
fn safe_packages_forbid_unsafe_code() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let packages = PARENTS.iter().flat_map(|parent| entries(&repository.join(parent)));
    let safe = packages.filter(|package| package.join("Cargo.toml").is_file()).map(|package| package.join("src"));
    let roots: Vec<_> = safe.filter(|sources| !has_unsafe(sources)).flat_map(|sources| crate_roots(&sources)).collect();
    assert!(roots.iter().any(|root| root.ends_with("runtime/core/src/lib.rs")), "husk-core is not among {roots:?}");

    let forbids = |root: &PathBuf| read(root).lines().any(|line| line == "#![forbid(unsafe_code)]");
    let missing: Vec<_> = roots.into_iter().filter(|root| !forbids(root)).collect();
    assert!(missing.is_empty(), "add `#![forbid(unsafe_code)]` to {missing:#?}");
}

fn crate_roots(sources: &Path) -> Vec<PathBuf> {
    let mut roots = entries(&sources.join("bin"));
    roots.extend([sources.join("lib.rs"), sources.join("main.rs")]);
    roots.retain(|root| root.is_file());
    roots
}

/// Returns whether a file, or any file below a directory, uses the keyword `unsafe`.
fn has_unsafe(path: &Path) -> bool {
    if path.extension().is_none_or(|extension| extension != "rs") {
        return entries(path).iter().any(|entry| has_unsafe(entry));
    }

    let source = read(path);
    source.contains("unsafe") && has_keyword(source.parse().expect("the file is Rust"))
}

fn has_keyword(tokens: TokenStream) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(word) => word == "unsafe",
        TokenTree::Group(group) => has_keyword(group.stream()),
        _ => false,
    })
}

/// Returns the entries of a directory, or none if the path is not a directory.
fn entries(dir: &Path) -> Vec<PathBuf> {
    dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).expect("the sources are readable")
}
