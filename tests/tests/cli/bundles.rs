//! `husk bundle` with the real binary: from manifests to a node's data directory.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::device::Said;
use crate::husk::command;

const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - {name: app, image: 'registry.example/app:1'}
";

/// A working directory that also contains a node's data directory.
struct Desk(TempDir);

impl Desk {
    fn new() -> Self {
        let desk = Self(tempfile::tempdir().expect("a directory"));
        desk.write("web.yaml", POD);
        desk.write("app.wat", r#"(module (func (export "_start")))"#);
        desk
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    fn husk(&self, words: &str) -> Said {
        let mut husk = command();
        husk.current_dir(self.0.path()).args(words.split_whitespace()).stdin(Stdio::null());
        Said::of(husk.env("HUSK_DATA_DIR", self.path("data")).output().expect("husk starts"))
    }

    fn says(&self, words: &str) -> String {
        self.husk(words).ok()
    }

    fn refuses(&self, words: &str) -> String {
        let said = self.husk(words);
        assert_eq!(said.code, 2, "{words}: {said:?}");
        said.err
    }

    /// Builds a bundle and signs it with the key `release`.
    fn signed(&self, name: &str) -> PathBuf {
        self.says(&format!("bundle build web.yaml --image app=app.wat -o {name}"));
        if !self.path("release.pem").exists() {
            self.says("bundle keygen release");
        }
        self.says(&format!("bundle sign --key release.pem {name}"));
        self.path(name)
    }
}

#[test]
fn bundle_is_built_signed_verified_imported_and_removed() {
    let desk = Desk::new();
    let here = std::env::consts::ARCH;
    let built = desk.says(&format!("bundle build web.yaml --image app=app.wat --target pulley32,{here} -o edge.tar"));
    assert!(built.starts_with("edge.tar: bundle edge (sha256:"), "{built}");
    assert!(built.contains(&format!("1 pod, 1 image, code for pulley32, {here}")), "{built}");
    let bytes = fs::read(desk.path("edge.tar")).expect("read");
    desk.says(&format!("bundle build web.yaml --image app=app.wat --target {here},pulley32 --name edge -o again.tar"));
    assert!(bytes == fs::read(desk.path("again.tar")).expect("read"), "the build is reproducible");

    let made = desk.says("bundle keygen release");
    let id = made.lines().last().and_then(|line| line.strip_prefix("key ")).expect("its id").to_owned();
    assert_eq!(fs::metadata(desk.path("release.pem")).expect("there").permissions().mode() & 0o777, 0o600);
    assert!(desk.refuses("bundle keygen release").contains("never overwritten"));
    desk.says("bundle sign --key release.pem edge.tar");
    let verified = desk.says("bundle verify --key release.pub.pem edge.tar");
    assert!(verified.contains("is intact and signed by key sha256:"), "{verified}");

    let shown: Value = serde_json::from_str(&desk.says("bundle inspect edge.tar -o json")).expect("JSON");
    assert_eq!(shown[0]["pods"], json!([{"file": "web.yaml", "pods": ["default/web"]}]));
    assert_eq!(shown[0]["images"][0]["name"], "registry.example/app:1");
    assert_eq!(shown[0]["signatures"], json!([{"key": id, "trusted": false}]));
    assert!(desk.says("bundle inspect edge.tar --key release.pub.pem").contains("(trusted)"));

    fs::create_dir_all(desk.path("data/trust.d")).expect("made");
    fs::copy(desk.path("release.pub.pem"), desk.path("data/trust.d/release.pem")).expect("copied");
    let taken = desk.husk("bundle import edge.tar");
    assert!(taken.out.contains("pod default/web") && taken.out.contains("; signed by key sha256:"), "{taken:?}");
    assert!(taken.err.contains("code for pulley32") && !taken.err.contains(&format!("code for {here}")), "{taken:?}");
    let images: Value = serde_json::from_str(&desk.says("image ls -o json")).expect("JSON");
    assert_eq!(images[0]["names"], json!(["registry.example/app:1"]));
    let pods = fs::read_to_string(desk.path("data/bundle-pods/edge.yaml")).expect("written");
    assert!(pods.ends_with(&format!("---\n# web.yaml\n{POD}")), "{pods}");
    assert!(desk.says("bundle ls").lines().nth(1).is_some_and(|line| line.starts_with("edge ")));
    desk.says("bundle rm edge");
    assert!(!desk.path("data/bundle-pods/edge.yaml").exists());
    assert!(desk.refuses("bundle rm edge").contains("no bundle `edge`; list installed bundles with `husk bundle ls`"));
}

#[test]
fn any_change_to_signed_bundle_is_rejected() {
    let desk = Desk::new();
    let path = desk.signed("edge");
    fs::create_dir_all(desk.path("data/trust.d")).expect("made");
    fs::copy(desk.path("release.pub.pem"), desk.path("data/trust.d/release.pem")).expect("copied");
    let files = files(&path);
    // The layout file, the index, two manifests, two configs, a module, a pod file and a signature.
    assert_eq!(files.len(), 9, "{files:?}");
    let data = desk.path("data");
    let before = self::files(&data);
    for file in files {
        let bytes = fs::read(&file).expect("read");
        for at in [0, bytes.len() / 2, bytes.len() - 1] {
            let mut changed = bytes.clone();
            changed[at] ^= 0x20;
            fs::write(&file, changed).expect("written");
            for words in ["bundle import edge", "bundle verify edge"] {
                let said = desk.refuses(words);
                assert!(said.contains("edge"), "{}: {said}", file.display());
            }
        }
        fs::write(&file, &bytes[..bytes.len() - 1]).expect("written");
        desk.refuses("bundle import edge");
        fs::remove_file(&file).expect("removed");
        // Without its signature file, the bundle is valid but unsigned.
        match file.starts_with(path.join("signatures")) {
            true => assert!(desk.refuses("bundle verify edge").contains("not signed")),
            false => drop(desk.refuses("bundle import edge")),
        }
        fs::write(&file, &bytes).expect("written");
    }
    assert_eq!(self::files(&data), before, "nothing was imported");
    desk.says("bundle import edge");
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).expect("listed").map(|entry| entry.expect("readable").path()) {
            if path.is_dir() { folders.push(path) } else { files.push(path) }
        }
    }
    files.sort();
    files
}

#[test]
fn errors_name_the_file_and_field() {
    let desk = Desk::new();
    desk.write("path.yaml", &POD.replace("'registry.example/app:1'", "./app.wat"));
    desk.write("job.yaml", "apiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\nspec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: app}]}}}\n");
    desk.write("wrong.yaml", &POD.replace("name: web", "name: Web"));
    desk.write("text.txt", "no module");
    for (words, wanted) in [
        (
            "web.yaml -o x.tar",
            "web.yaml:6: error: spec.containers[0].image: no image `registry.example/app:1`: map it to a file with --image app=PATH",
        ),
        ("path.yaml -o x.tar", "path.yaml:6: error: spec.containers[0].image: a path cannot be resolved"),
        ("job.yaml --image app=app.wat -o x.tar", "job.yaml:2: error: kind: a Job needs a controller"),
        ("wrong.yaml --image app=app.wat -o x.tar", "wrong.yaml:3: error: metadata.name: Invalid value"),
        ("gone.yaml -o x.tar", "gone.yaml: error: no such file"),
        ("web.yaml --image app=gone.wasm -o x.tar", "gone.wasm does not exist"),
        ("web.yaml --image app=text.txt -o x.tar", "text.txt: not a Wasm file"),
        ("web.yaml --image app=app.wat --target sparc -o x.tar", "unknown target `sparc`; supported targets: x86_64"),
        ("web.yaml --image app=app.wat -o Ünder.tar", "is not a valid bundle name: choose another with --name"),
        ("web.yaml --image app=app.wat -o gone/x.tar", "gone/x.tar: No such file"),
    ] {
        let said = desk.refuses(&format!("bundle build {words}"));
        assert!(said.contains(wanted), "{words}: {said}");
        assert!(!desk.path("x.tar").exists());
    }
    for (words, wanted) in [
        ("bundle verify web.yaml --key app.wat", "app.wat: not a public key"),
        ("bundle verify edge.tar", "no key to verify with"),
        ("bundle sign --key app.wat edge.tar", "app.wat: not a private key"),
        ("bundle inspect web.yaml", "web.yaml: invalid or truncated tar file"),
        ("bundle import gone.tar", "gone.tar: No such file"),
    ] {
        assert!(desk.refuses(words).contains(wanted), "{words}: {}", desk.refuses(words));
    }
    // Boards rely on the exit code, which must be nonzero whichever bundle fails.
    desk.says("bundle build web.yaml --image app=app.wat -o plain.tar");
    for words in ["plain.tar web.yaml", "web.yaml plain.tar", "--signed-only plain.tar"] {
        desk.refuses(&format!("bundle import {words}"));
    }
}

#[test]
fn required_signatures_reject_other_bundles() {
    let desk = Desk::new();
    desk.signed("edge.tar");
    desk.says("bundle build web.yaml --image app=app.wat -o plain.tar");
    desk.says("bundle keygen other");
    let config = |keys: &str| {
        desk.write("config.yaml", &format!("husk: {{requireSignedBundles: true, trustedKeys: [{keys}]}}\n"));
    };
    let key = |name: &str| desk.path(name).display().to_string();
    config(&key("other.pub.pem"));
    let unknown = desk.refuses("bundle import edge.tar --config config.yaml");
    assert!(
        unknown.contains("which is not trusted here: put the public key into trust.d (husk.trustedKeys)"),
        "{unknown}"
    );
    config(&key("release.pub.pem"));
    let plain = desk.refuses("bundle import plain.tar --config config.yaml");
    assert!(plain.contains("plain.tar: not signed, but a signature is required"), "{plain}");
    assert!(!desk.path("data/images/index.json").exists());
    desk.says("bundle import edge.tar --config config.yaml");
}

/// Whenever an import is killed, the node has either the old or the new bundle, with its matching pods and image.
#[test]
fn killed_import_is_atomic() {
    let desk = Desk::new();
    let mut digests = Vec::new();
    for (file, pod) in [("first.tar", "one"), ("second.tar", "two")] {
        desk.write("web.yaml", &POD.replace("name: web", &format!("name: {pod}")));
        desk.write("app.wat", &format!(r#"(module (memory 1) (data (i32.const 0) {pod:?}) (func (export "_start")))"#));
        desk.says(&format!("bundle build web.yaml --image app=app.wat --name edge -o {file}"));
        let shown: Value = serde_json::from_str(&desk.says(&format!("bundle inspect {file} -o json"))).expect("JSON");
        digests.push((pod, shown[0]["digest"].clone(), shown[0]["images"][0]["digest"].clone()));
    }
    desk.says("bundle build web.yaml --image app=app.wat --name other -o other.tar");
    desk.says("bundle import first.tar");
    for pause in 0..40 {
        let file = if pause % 2 == 0 { "second.tar" } else { "first.tar" };
        let mut import = command();
        import.current_dir(desk.path(".")).args(["bundle", "import", file]).env("HUSK_DATA_DIR", desk.path("data"));
        let mut import = import.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("husk starts");
        std::thread::sleep(Duration::from_millis(pause));
        let _ = import.kill();
        import.wait().expect("it ends");
        // The next import completes the recovery.
        desk.says("bundle import other.tar");
        let index = fs::read(desk.path("data/images/index.json")).expect("there");
        let index: Value = serde_json::from_slice(&index).expect("JSON");
        let has = digests.iter().find(|(_, digest, _)| *digest == index["bundles"]["edge"]["digest"]);
        let (pod, digest, image) = has.expect("one of them");
        let pods = fs::read_to_string(desk.path("data/bundle-pods/edge.yaml")).expect("there");
        assert!(pods.contains(&format!("name: {pod}")) && pods.contains(digest.as_str().expect("text")), "{pods}");
        assert_eq!(index["bundles"]["edge"]["images"], json!([image]));
        let left = files(&desk.path("data/bundle-pods"));
        assert_eq!(left.len(), 3, "two files and the lock file: {left:?}");
    }
}

#[test]
fn open_files_survive_reimport_of_same_image() {
    let desk = Desk::new();
    fs::create_dir(desk.path("app")).expect("made");
    fs::write(desk.path("app/app.wasm"), wat::parse_file(desk.path("app.wat")).expect("a module")).expect("written");
    desk.write("app/page", "hello");
    desk.says("bundle build web.yaml --image app=app -o edge.tar");
    desk.says("bundle import edge.tar");
    let page = files(&desk.path("data/images/roots")).pop().expect("the last of its files");
    let open = fs::File::open(&page).expect("there");
    desk.says("bundle import edge.tar");
    assert_eq!(open.metadata().expect("open").nlink(), 1, "it was removed");
    // A corrupt file is replaced.
    fs::write(&page, "other").expect("written");
    desk.says("bundle import edge.tar");
    assert_eq!(fs::read_to_string(&page).expect("there"), "hello");
}

#[test]
fn bundle_pins_its_images() {
    let desk = Desk::new();
    desk.signed("edge.tar");
    desk.says("bundle import edge.tar");
    for words in ["image gc --all", "image gc --high 1 --low 0 --minimum-age 0s"] {
        desk.says(words);
        assert!(desk.says("image ls").contains("registry.example/app"), "{words}");
    }
    desk.says("bundle rm edge");
    assert!(desk.says("image gc --all").contains("1 images removed"));
}
