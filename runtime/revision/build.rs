//! Determines the commit of the sources, and lists the files whose change can alter the result.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Environment variable that replaces the query to Git. An empty value means that the commit is unknown.
const OVERRIDE: &str = "HUSK_COMMIT";

/// Git pathspecs of the files that go into the binary. `.ci/in-mirror` reads the same file.
const SOURCES: &str = include_str!("sources.txt");

fn main() {
    println!("cargo::rerun-if-env-changed={OVERRIDE}");

    let commit = env::var(OVERRIDE).ok().or_else(from_git).unwrap_or_default();
    let hash = commit.strip_suffix("-dirty").unwrap_or(&commit);
    if hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        println!("cargo::rustc-env=HUSK_REVISION={commit}");
    } else {
        println!("cargo::error={OVERRIDE}: {commit:?} is not a commit; use a hash, with an optional `-dirty`");
    }
}

fn from_git() -> Option<String> {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
    let root = package.ancestors().nth(2)?;
    // A source archive may have been unpacked inside an unrelated repository.
    if !root.join(".git").exists() {
        return None;
    }

    watch_head(root)?;
    let commit = git(root, ["rev-parse", "--verify", "HEAD"])?;

    for file in git(root, ["ls-files", "-z", "--"].into_iter().chain(SOURCES.lines()))?.split_terminator('\0') {
        watch(&root.join(file));
    }
    let status = ["status", "--porcelain", "--untracked-files=no", "--"];
    let changes = git(root, status.into_iter().chain(SOURCES.lines()))?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-dirty") })
}

/// Makes Cargo run this script again when `HEAD` refers to another commit.
fn watch_head(root: &Path) -> Option<()> {
    let git_path = |name: &str| Some(root.join(git(root, ["rev-parse", "--git-path", name])?));
    watch(&git_path("HEAD")?);

    let tables = git_path("reftable")?;
    if tables.exists() {
        watch(&tables);
    } else if let Some(branch) = git(root, ["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next update creates one.
        watch(&git_path(&branch)?);
    }
    Some(())
}

/// Watches `path` or, if it is missing, the directory in which it would appear. Cargo treats a missing file as changed
/// in every build.
fn watch(path: &Path) {
    if let Some(existing) = path.ancestors().find(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", existing.display());
    }
}

/// Returns the output of a Git command, or `None` if Git is missing or the command fails.
fn git<'a>(root: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let mut git = Command::new("git");
    git.current_dir(root).arg("--no-optional-locks").args(arguments);
    // The Git hooks of another repository set these.
    for variable in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        git.env_remove(variable);
    }

    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}
