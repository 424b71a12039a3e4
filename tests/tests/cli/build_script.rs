//! The build script of the `husk` package, run as Cargo runs it, with shell scripts in place of `rustc` and `cargo`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use husk_test_support::husk::root;
use husk_test_support::installation::succeed;
use tempfile::TempDir;

const OUT_DIR: &str = "target/aarch64-unknown-linux-gnu/release/build/husk-0123/out";

/// Prints the directory of the Wasm standard library, as `rustc --print target-libdir` does.
const RUSTC: &str = "#!/bin/sh\necho \"${0%/*}/libdir\"\n";

/// Records its environment and writes a module for each `--package`.
const CARGO: &str = r#"#!/bin/sh
env > "${0%/*}/cargo.env"
while [ $# -gt 0 ]; do
    case $1 in
    --target-dir) out=$2/wasm32-wasip2/release; mkdir -p "$out" ;;
    --package) echo "compiled $2" > "$out/$2.wasm" ;;
    esac
    shift
done
"#;

struct Build(TempDir);

impl Build {
    /// Compiles the build script. The Wasm target is not installed yet.
    fn new() -> Self {
        let build = Self(tempfile::tempdir().expect("a directory"));
        fs::create_dir_all(build.path(OUT_DIR)).expect("created");
        for (name, script) in [("rustc", RUSTC), ("cargo", CARGO)] {
            // Written by another process: a file that this one has open for writing while a test forks cannot be
            // executed.
            let write = r#"printf %s "$1" > "$0" && chmod +x "$0""#;
            succeed(Command::new("sh").args(["-c", write]).arg(build.path(name)).arg(script));
        }
        let mut rustc = Command::new("rustc");
        succeed(
            rustc
                .arg("--edition=2024")
                .arg(root().join("runtime/cli/build/main.rs"))
                .arg("-o")
                .arg(build.path("script")),
        );
        build
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn install_wasm_target(&self) {
        fs::create_dir(self.path("libdir")).expect("created");
        fs::write(self.path("libdir/libstd-0123.rlib"), "").expect("written");
    }

    fn script(&self) -> Command {
        let mut script = Command::new(self.path("script"));
        script.env_clear().env("PATH", "/usr/bin:/bin").env("CARGO_FEATURE_BUILTIN_IMAGES", "1");
        script.env("CARGO_MANIFEST_DIR", root().join("runtime/cli")).env("OUT_DIR", self.path(OUT_DIR));
        script
            .env("TARGET", "aarch64-unknown-linux-gnu")
            .env("CARGO", self.path("cargo"))
            .env("RUSTC", self.path("rustc"));
        script
    }

    fn embedded_toolbox(&self) -> String {
        fs::read_to_string(self.path(OUT_DIR).join("toolbox.wasm")).expect("embedded")
    }
}

/// Runs the script and returns the errors that it reports to Cargo.
fn errors(script: &mut Command) -> Vec<String> {
    succeed(script).lines().filter_map(|line| line.strip_prefix("cargo::error=")).map(String::from).collect()
}

#[test]
fn missing_wasm_target_gives_one_instruction() {
    let build = Build::new();
    let reported = errors(&mut build.script());
    assert!(matches!(&reported[..], [only] if only.contains("`rustup target add wasm32-wasip2`")), "{reported:?}");
    // A board build does not need the target.
    assert!(errors(build.script().env_remove("CARGO_FEATURE_BUILTIN_IMAGES")).is_empty());
    assert!(!build.path("cargo.env").exists());
}

#[test]
fn nested_cargo_is_isolated_from_the_outer_build() {
    let build = Build::new();
    build.install_wasm_target();
    let outer = [
        "CARGO_BUILD_BUILD_DIR",
        "CARGO_BUILD_TARGET",
        "CARGO_ENCODED_RUSTFLAGS",
        "CARGO_PROFILE_RELEASE_OPT_LEVEL",
        "CARGO_TARGET_DIR",
        "RUSTC_WORKSPACE_WRAPPER",
        "RUSTFLAGS",
    ];
    assert!(
        errors(build.script().envs(outer.map(|name| (name, "outer-setting"))).env("CARGO_NET_OFFLINE", "true"))
            .is_empty()
    );
    let environment = fs::read_to_string(build.path("cargo.env")).expect("cargo was run");
    assert!(!environment.contains("outer-setting") && environment.contains("CARGO_NET_OFFLINE=true"), "{environment}");
    assert_eq!(build.embedded_toolbox(), "compiled toolbox\n");
    // `cargo xtask guests` builds in the same directory.
    assert!(build.path("target/guests/build/wasm32-wasip2/release/toolbox.wasm").exists());
}

#[test]
fn prebuilt_guests_replace_the_wasm_target() {
    let build = Build::new();
    let built = husk_prerequisites::built::guests();
    let guests = build.path("target/guests");
    fs::create_dir(&guests).expect("created");
    let reported = errors(build.script().env("HUSK_PREBUILT_GUESTS", &guests));
    assert!(matches!(&reported[..], [only] if only.starts_with("HUSK_PREBUILT_GUESTS: ")), "{reported:?}");

    for entry in built.read_dir().expect("a directory") {
        fs::write(guests.join(entry.expect("an entry").file_name()), "prebuilt").expect("written");
    }
    assert!(errors(&mut build.script()).is_empty());
    assert_eq!(build.embedded_toolbox(), "prebuilt");
}
