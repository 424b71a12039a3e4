//! Builds a copy of this crate in a small repository and checks the commit that it reports.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use tempfile::TempDir;

const MANIFEST: &str = "[package]\nname = 'husk-revision'\nedition = '2024'\n";
const MAIN: &str = r#"fn main() { print!("{}", husk_revision::commit().unwrap_or("unknown")) }"#;

/// A temporary directory with the sources in `husk/`.
struct Sources(TempDir);

impl Sources {
    fn new() -> Self {
        let sources = Self(tempfile::tempdir().expect("a directory"));
        for file in ["build.rs", "sources.txt", "src/lib.rs"] {
            let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).expect("readable");
            sources.write(&format!("runtime/revision/{file}"), &text);
        }

        sources.write("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['runtime/revision']\n");
        sources.write("runtime/revision/Cargo.toml", MANIFEST);
        sources.write("runtime/revision/src/main.rs", MAIN);
        sources.write("runtime/other.rs", "original");
        sources.write("README.md", "original");
        sources.run("cargo", &["generate-lockfile", "--offline"]);
        sources
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.path("husk").join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, text).expect("written");
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.path("husk")).env("CARGO_TARGET_DIR", self.path("target"));
        command.env("GIT_CONFIG_GLOBAL", "/dev/null");
        for variable in ["HUSK_COMMIT", "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
            command.env_remove(variable);
        }

        let output = command.output().expect("the program starts");
        assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    /// Commits all files and returns the hash.
    fn commit(&self) -> String {
        self.run("git", &["add", "."]);
        self.run("git", &["-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-m", "Change"]);
        self.run("git", &["rev-parse", "HEAD"])
    }

    fn reported(&self) -> String {
        self.run("cargo", &["run", "--offline"])
    }

    fn linked_at(&self) -> SystemTime {
        self.path("target/debug/husk-revision").metadata().and_then(|file| file.modified()).expect("built")
    }
}

#[test]
fn checkout_reports_commit_and_changes() {
    let sources = Sources::new();
    sources.run("git", &["init"]);
    let first = sources.commit();
    sources.run("git", &["pack-refs", "--all"]);
    assert_eq!(sources.reported(), first);

    let linked = sources.linked_at();
    sources.write("README.md", "not a source of the binary");
    assert_eq!(sources.reported(), first);
    assert_eq!(sources.linked_at(), linked);

    let second = sources.commit();
    assert_eq!(sources.reported(), second);

    sources.write("runtime/other.rs", "changed");
    assert_eq!(sources.reported(), format!("{second}-dirty"));
}

#[test]
fn install_from_git_reports_commit() {
    let sources = Sources::new();
    sources.run("git", &["init"]);
    let commit = sources.commit();

    let home = format!("CARGO_HOME={}", sources.path("home").display());
    let url = format!("file://{}", sources.path("husk").display());
    sources.run("env", &[&home, "cargo", "install", "--debug", "--locked", "--root=../home", "--git", &url]);

    assert_eq!(sources.run("env", &["../home/bin/husk-revision"]), commit);
}

#[test]
fn archive_ignores_an_enclosing_repository() {
    let sources = Sources::new();
    sources.run("git", &["init", ".."]);
    sources.commit();

    assert_eq!(sources.reported(), "unknown");
}

#[test]
fn override_does_not_depend_on_git() {
    let sources = Sources::new();
    let reported = || sources.run("env", &["HUSK_COMMIT=abc123-dirty", "cargo", "run", "--offline"]);
    sources.run("git", &["init"]);
    assert_eq!(reported(), "abc123-dirty");

    let linked = sources.linked_at();
    sources.commit();
    assert_eq!(reported(), "abc123-dirty");
    assert_eq!(sources.linked_at(), linked);
}
