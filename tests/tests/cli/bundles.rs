//! `husk bundle` with the real binary: from manifests to a node's data directory.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use husk_test_support::husk::command;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli::agent::CommandOutput;

const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - {name: app, image: 'registry.example/app:1'}
";

/// A working directory that also contains a node's data directory.
pub(crate) struct Workspace(TempDir);

impl Workspace {
    pub(crate) fn new() -> Self {
        let workspace = Self(tempfile::tempdir().expect("a directory"));
        workspace.write("web.yaml", POD);
        workspace.write("app.wat", r#"(module (func (export "_start")))"#);
        workspace
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    pub(crate) fn husk(&self, command_line: &str) -> CommandOutput {
        let mut husk = command();
        husk.current_dir(self.0.path()).args(command_line.split_whitespace()).stdin(Stdio::null());
        CommandOutput::new(husk.env("HUSK_DATA_DIR", self.path("data")).output().expect("husk starts"))
    }

    pub(crate) fn succeeds(&self, command_line: &str) -> String {
        self.husk(command_line).ok()
    }

    pub(crate) fn rejects(&self, command_line: &str) -> String {
        let output = self.husk(command_line);
        assert_eq!(output.code, 2, "{command_line}: {output:?}");
        output.err
    }

    /// Builds a bundle and signs it with the key `release`.
    fn signed(&self, name: &str) -> PathBuf {
        self.succeeds(&format!("bundle build web.yaml --image app=app.wat -o {name}"));
        if !self.path("release.pem").exists() {
            self.succeeds("bundle keygen release");
        }
        self.succeeds(&format!("bundle sign --key release.pem {name}"));
        self.path(name)
    }
}

#[test]
fn bundle_is_built_signed_verified_imported_and_removed() {
    let workspace = Workspace::new();
    let host_arch = std::env::consts::ARCH;
    let built = workspace
        .succeeds(&format!("bundle build web.yaml --image app=app.wat --target pulley32,{host_arch} -o edge.tar"));
    assert!(built.starts_with("edge.tar: bundle edge (sha256:"), "{built}");
    assert!(built.contains(&format!("1 pod, 1 image, code for pulley32, {host_arch}")), "{built}");
    let bytes = fs::read(workspace.path("edge.tar")).expect("read");
    workspace.succeeds(&format!(
        "bundle build web.yaml --image app=app.wat --target {host_arch},pulley32 --name edge -o again.tar"
    ));
    assert!(bytes == fs::read(workspace.path("again.tar")).expect("read"), "the build is reproducible");

    let keygen_output = workspace.succeeds("bundle keygen release");
    let id = keygen_output.lines().last().and_then(|line| line.strip_prefix("key ")).expect("its id").to_owned();
    assert_eq!(fs::metadata(workspace.path("release.pem")).expect("there").permissions().mode() & 0o777, 0o600);
    assert!(workspace.rejects("bundle keygen release").contains("never overwritten"));
    workspace.succeeds("bundle sign --key release.pem edge.tar");
    let verified = workspace.succeeds("bundle verify --key release.pub.pem edge.tar");
    assert!(verified.contains("is intact and signed by key sha256:"), "{verified}");

    let inspected: Value = serde_json::from_str(&workspace.succeeds("bundle inspect edge.tar -o json")).expect("JSON");
    assert_eq!(inspected[0]["pods"], json!([{"file": "web.yaml", "pods": ["default/web"]}]));
    assert_eq!(inspected[0]["images"][0]["name"], "registry.example/app:1");
    assert_eq!(inspected[0]["signatures"], json!([{"key": id, "trusted": false}]));
    assert!(workspace.succeeds("bundle inspect edge.tar --key release.pub.pem").contains("(trusted)"));

    fs::create_dir_all(workspace.path("data/trust.d")).expect("made");
    fs::copy(workspace.path("release.pub.pem"), workspace.path("data/trust.d/release.pem")).expect("copied");
    let imported = workspace.husk("bundle import edge.tar");
    assert!(
        imported.out.contains("pod default/web") && imported.out.contains("; signed by key sha256:"),
        "{imported:?}"
    );
    assert!(
        imported.err.contains("code for pulley32") && !imported.err.contains(&format!("code for {host_arch}")),
        "{imported:?}"
    );
    let images: Value = serde_json::from_str(&workspace.succeeds("image ls -o json")).expect("JSON");
    assert_eq!(images[0]["names"], json!(["registry.example/app:1"]));
    let pods = fs::read_to_string(workspace.path("data/bundle-pods/edge.yaml")).expect("written");
    assert!(pods.ends_with(&format!("---\n# web.yaml\n{POD}")), "{pods}");
    assert!(workspace.succeeds("bundle ls").lines().nth(1).is_some_and(|line| line.starts_with("edge ")));
    workspace.succeeds("bundle rm edge");
    assert!(!workspace.path("data/bundle-pods/edge.yaml").exists());
    assert!(
        workspace.rejects("bundle rm edge").contains("no bundle `edge`; list installed bundles with `husk bundle ls`")
    );
}

#[test]
fn bundle_is_private_and_signing_keeps_its_mode() {
    let workspace = Workspace::new();
    let mode = |path: &Path| fs::metadata(path).expect("there").mode() & 0o777;

    let directory = workspace.signed("edge");
    assert_eq!(mode(&directory), 0o700);
    assert!(files(&directory).iter().all(|file| mode(file) == 0o600));

    let archive = workspace.signed("edge.tar");
    assert_eq!(mode(&archive), 0o600);
    fs::set_permissions(&archive, fs::Permissions::from_mode(0o640)).expect("changed");
    workspace.succeeds("bundle sign --key release.pem edge.tar");
    assert_eq!(mode(&archive), 0o640);
}

#[test]
fn older_bundle_is_not_replayed() {
    let workspace = Workspace::new();
    for version in ["1.9.0", "1.10.0"] {
        let arguments = format!("--name edge --version {version} -o {version}.tar");
        workspace.succeeds(&format!("bundle build web.yaml --image app=app.wat {arguments}"));
        workspace.succeeds(&format!("bundle import {version}.tar"));
    }
    assert!(workspace.rejects("bundle import 1.9.0.tar").contains("this node has imported version 1.10.0"));
    assert!(workspace.succeeds("bundle inspect 1.9.0.tar").contains("Version: 1.9.0"));
    workspace.succeeds("bundle import --allow-downgrade 1.9.0.tar");
    assert!(workspace.succeeds("bundle ls").contains(" 1.9.0 "));
    assert!(workspace.rejects("bundle build web.yaml --version latest -o a.tar").contains("--version"));
    assert!(workspace.rejects("bundle build web.yaml --version 1.4.0 -o edge-1.4.0.tar").contains("set --name"));
    workspace.succeeds("bundle build web.yaml --image app=app.wat --version 1.4.0 -o gw-11.4-and-1.45.tar");
}

#[test]
fn any_change_to_signed_bundle_is_rejected() {
    let workspace = Workspace::new();
    let path = workspace.signed("edge");
    fs::create_dir_all(workspace.path("data/trust.d")).expect("made");
    fs::copy(workspace.path("release.pub.pem"), workspace.path("data/trust.d/release.pem")).expect("copied");
    let files = files(&path);
    // The layout file, the index, two manifests, two configs, a module, a pod file and a signature.
    assert_eq!(files.len(), 9, "{files:?}");
    let data = workspace.path("data");
    let before = self::files(&data);
    for file in files {
        let bytes = fs::read(&file).expect("read");
        for at in [0, bytes.len() / 2, bytes.len() - 1] {
            let mut changed = bytes.clone();
            changed[at] ^= 0x20;
            fs::write(&file, changed).expect("written");
            for command_line in ["bundle import edge", "bundle verify edge"] {
                let output = workspace.rejects(command_line);
                assert!(output.contains("edge"), "{}: {output}", file.display());
            }
        }
        fs::write(&file, &bytes[..bytes.len() - 1]).expect("written");
        workspace.rejects("bundle import edge");
        fs::remove_file(&file).expect("removed");
        // Without its signature file, the bundle is valid but unsigned.
        let output = workspace.rejects("bundle import edge");
        assert_eq!(output.contains("not signed"), file.starts_with(path.join("signatures")), "{output}");
        fs::write(&file, &bytes).expect("written");
    }
    assert_eq!(self::files(&data), before, "nothing was imported");
    workspace.succeeds("bundle import edge");
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut pending = vec![directory.to_owned()];
    while let Some(directory) = pending.pop() {
        for path in fs::read_dir(directory).expect("listed").map(|entry| entry.expect("readable").path()) {
            if path.is_dir() { pending.push(path) } else { files.push(path) }
        }
    }
    files.sort();
    files
}

#[test]
fn errors_name_the_file_and_field() {
    let workspace = Workspace::new();
    workspace.write("path.yaml", &POD.replace("'registry.example/app:1'", "./gone.wat"));
    workspace.write("job.yaml", "apiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\nspec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: other}]}}}\n");
    workspace.write("wrong.yaml", &POD.replace("name: web", "name: Web"));
    workspace.write("text.txt", "no module");
    for (command_line, expected) in [
        (
            "web.yaml -o x.tar",
            "web.yaml:6: error: spec.containers[0].image: no image `registry.example/app:1`: map it to a file with --image app=PATH",
        ),
        ("path.yaml -o x.tar", "path.yaml:6: error: spec.containers[0].image: no image `./gone.wat`"),
        ("job.yaml -o x.tar", "job.yaml:4: error: spec.template.spec.containers[0].image: no image `other`"),
        ("wrong.yaml --image app=app.wat -o x.tar", "wrong.yaml:3: error: metadata.name: Invalid value"),
        ("gone.yaml -o x.tar", "gone.yaml: error: no such file"),
        ("web.yaml --image app=gone.wasm -o x.tar", "gone.wasm does not exist"),
        ("web.yaml --image app=text.txt -o x.tar", "text.txt: not a Wasm file"),
        ("web.yaml --image app=app.wat --target sparc -o x.tar", "unknown target `sparc`; supported targets: x86_64"),
        ("web.yaml --image app=app.wat -o Ünder.tar", "is not a valid bundle name: choose another with --name"),
        ("web.yaml --image app=app.wat -o gone/x.tar", "gone/x.tar: No such file"),
    ] {
        let output = workspace.rejects(&format!("bundle build {command_line}"));
        assert!(output.contains(expected), "{command_line}: {output}");
        assert!(!workspace.path("x.tar").exists());
    }
    for (command_line, expected) in [
        ("bundle verify web.yaml --key app.wat", "app.wat: not a public key"),
        ("bundle verify edge.tar", "no key to verify with"),
        ("bundle sign --key app.wat edge.tar", "app.wat: not a private key"),
        ("bundle inspect web.yaml", "web.yaml: invalid or truncated tar file"),
        ("bundle import gone.tar", "gone.tar: No such file"),
    ] {
        assert!(
            workspace.rejects(command_line).contains(expected),
            "{command_line}: {}",
            workspace.rejects(command_line)
        );
    }
    // Boards rely on the exit code, which must be nonzero whichever bundle fails.
    workspace.succeeds("bundle build web.yaml --image app=app.wat -o plain.tar");
    for command_line in ["plain.tar web.yaml", "web.yaml plain.tar", "--signed-only plain.tar"] {
        workspace.rejects(&format!("bundle import {command_line}"));
    }
}

#[test]
fn required_signatures_reject_other_bundles() {
    let workspace = Workspace::new();
    workspace.signed("edge.tar");
    workspace.succeeds("bundle build web.yaml --image app=app.wat -o plain.tar");
    workspace.succeeds("bundle keygen other");
    let config = |keys: &str| {
        workspace.write("config.yaml", &format!("husk: {{requireSignedBundles: true, trustedKeys: [{keys}]}}\n"));
    };
    let key = |name: &str| workspace.path(name).display().to_string();
    config(&key("other.pub.pem"));
    let unknown = workspace.rejects("bundle import edge.tar --config config.yaml");
    assert!(
        unknown.contains("which is not trusted here: put the public key into trust.d (husk.trustedKeys)"),
        "{unknown}"
    );
    config(&key("release.pub.pem"));
    let plain = workspace.rejects("bundle import plain.tar --config config.yaml");
    assert!(plain.contains("plain.tar: not signed, but a signature is required"), "{plain}");
    assert!(!workspace.path("data/images/index.json").exists());
    workspace.succeeds("bundle import edge.tar --config config.yaml");
}

/// Whenever an import is killed, the node has either the old or the new bundle, with its matching pods and image.
#[test]
fn killed_import_is_atomic() {
    let workspace = Workspace::new();
    let mut digests = Vec::new();
    for (file, pod) in [("first.tar", "one"), ("second.tar", "two")] {
        workspace.write("web.yaml", &POD.replace("name: web", &format!("name: {pod}")));
        workspace
            .write("app.wat", &format!(r#"(module (memory 1) (data (i32.const 0) {pod:?}) (func (export "_start")))"#));
        workspace.succeeds(&format!("bundle build web.yaml --image app=app.wat --name edge -o {file}"));
        let inspected: Value =
            serde_json::from_str(&workspace.succeeds(&format!("bundle inspect {file} -o json"))).expect("JSON");
        digests.push((pod, inspected[0]["digest"].clone(), inspected[0]["images"][0]["digest"].clone()));
    }
    workspace.succeeds("bundle build web.yaml --image app=app.wat --name other -o other.tar");
    workspace.succeeds("bundle import first.tar");
    for pause in 0..40 {
        let file = if pause % 2 == 0 { "second.tar" } else { "first.tar" };
        let mut import = command();
        import
            .current_dir(workspace.path("."))
            .args(["bundle", "import", file])
            .env("HUSK_DATA_DIR", workspace.path("data"));
        let mut import = import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("husk starts");
        std::thread::sleep(Duration::from_millis(pause));
        let _ = import.kill();
        import.wait().expect("it ends");
        // The next import completes the recovery.
        workspace.succeeds("bundle import other.tar");
        let index = fs::read(workspace.path("data/images/index.json")).expect("there");
        let index: Value = serde_json::from_slice(&index).expect("JSON");
        let installed = digests.iter().find(|(_, digest, _)| *digest == index["bundles"]["edge"]["digest"]);
        let (pod, digest, image) = installed.expect("one of them");
        let pods = fs::read_to_string(workspace.path("data/bundle-pods/edge.yaml")).expect("there");
        assert!(pods.contains(&format!("name: {pod}")) && pods.contains(digest.as_str().expect("text")), "{pods}");
        assert_eq!(index["bundles"]["edge"]["images"], json!([image]));
        let left = files(&workspace.path("data/bundle-pods"));
        assert_eq!(
            left.iter().filter(|file| !format!("{file:?}").contains(".spare")).count(),
            3,
            "two files and the lock file: {left:?}"
        );
    }
}

#[test]
fn open_files_survive_reimport_of_same_image() {
    let workspace = Workspace::new();
    fs::create_dir(workspace.path("app")).expect("made");
    fs::write(workspace.path("app/app.wasm"), wat::parse_file(workspace.path("app.wat")).expect("a module"))
        .expect("written");
    workspace.write("app/page", "hello");
    workspace.succeeds("bundle build web.yaml --image app=app -o edge.tar");
    workspace.succeeds("bundle import edge.tar");
    let page = files(&workspace.path("data/images/roots")).pop().expect("the last of its files");
    let open = fs::File::open(&page).expect("there");
    workspace.succeeds("bundle import edge.tar");
    assert_eq!(open.metadata().expect("open").nlink(), 1, "it was removed");
    // A corrupt file is replaced.
    fs::write(&page, "other").expect("written");
    workspace.succeeds("bundle import edge.tar");
    assert_eq!(fs::read_to_string(&page).expect("there"), "hello");
}

#[test]
fn bundle_pins_its_images() {
    let workspace = Workspace::new();
    workspace.signed("edge.tar");
    workspace.succeeds("bundle import edge.tar");
    for command_line in ["image gc --all", "image gc --high 1 --low 0 --minimum-age 0s"] {
        workspace.succeeds(command_line);
        assert!(workspace.succeeds("image ls").contains("registry.example/app"), "{command_line}");
    }
    workspace.succeeds("bundle rm edge");
    assert!(workspace.succeeds("image gc --all").contains("1 images removed"));
}

#[test]
fn bundle_has_code_for_the_selected_fuel_counters() {
    let workspace = Workspace::new();
    let build = "bundle build web.yaml --image app=app.wat --target aarch64 -o edge.tar";
    let kinds = |flags: &str| {
        workspace.succeeds(&format!("{build} {flags}"));
        let bundles: Value =
            serde_json::from_str(&workspace.succeeds("bundle inspect edge.tar -o json")).expect("JSON");
        bundles[0]["images"][0]["code"]
            .as_array()
            .expect("code")
            .iter()
            .map(|code| code["metering"].clone())
            .collect::<Value>()
    };
    assert_eq!(kinds(""), json!(["fuel", "husk-fuel"]));
    assert_eq!(kinds("--fuel-counter husk"), json!(["husk-fuel"]));
    assert_eq!(kinds("--fuel-counter wasmtime"), json!(["fuel"]));
    assert_eq!(kinds("--metering epochs"), json!(["epochs"]));
    assert!(workspace.rejects(&format!("{build} --metering epochs --fuel-counter husk")).contains("remove one"));
    // This module has no room for the table through which it would report its fuel.
    workspace.write("app.wat", &format!(r#"(module {} (func (export "_start")))"#, "(table 0 funcref)".repeat(100)));
    assert_eq!(kinds("--fuel-counter husk"), json!(["fuel"]));
}
