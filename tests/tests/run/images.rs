//! `husk image`: manual management of the image store.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use husk_test_support::husk::{BAD_INPUT, SUCCEEDED, command};
use serde_json::Value;
use tempfile::TempDir;

/// A temporary directory with a minimal module, `app.wat`, in which `husk image` is run.
struct TestNode(TempDir);

impl TestNode {
    fn new() -> Self {
        let node = Self(tempfile::tempdir().expect("a directory"));
        fs::write(node.0.path().join("app.wat"), r#"(module (func (export "_start")))"#).expect("written");
        node
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn command(&self, args: &[&str]) -> Command {
        let data = self.path().join("data");
        let mut command = command();
        command.current_dir(self.path()).arg("image").args(args).arg("--data-dir").arg(data).stdin(Stdio::null());
        command
    }

    fn image(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("husk starts")
    }

    fn succeeds(&self, args: &[&str]) -> String {
        let output = self.image(args);
        assert_eq!(output.status.code(), Some(SUCCEEDED), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    fn rejects(&self, args: &[&str]) -> String {
        let output = self.image(args);
        assert_eq!(output.status.code(), Some(BAD_INPUT), "{}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stderr).expect("text")
    }

    fn list(&self) -> Vec<Value> {
        serde_json::from_str(&self.succeeds(&["ls", "-o", "json"])).expect("JSON")
    }
}

#[test]
fn image_is_imported_listed_and_removed() {
    let node = TestNode::new();
    assert_eq!(node.succeeds(&["ls"]).lines().count(), 1);
    assert!(!node.path().join("data").exists(), "listing creates no directory");
    let imported = node.succeeds(&["import", "app.wat", "--name", "team/app:1.0"]);
    assert!(imported.starts_with("imported docker.io/team/app:1.0 sha256:"), "{imported}");
    node.succeeds(&["import", "app.wat"]);
    let table = node.succeeds(&["ls"]);
    assert!(table.starts_with("IMAGE ") && table.contains("docker.io/library/app:latest "), "{table}");
    let [image] = node.list().try_into().expect("one image");
    assert_eq!(image["names"], serde_json::json!(["docker.io/library/app:latest", "docker.io/team/app:1.0"]));
    assert_eq!(image["inUse"], false);
    let inspected: Value = serde_json::from_str(&node.succeeds(&["inspect", "app"])).expect("JSON");
    assert_eq!(inspected[0]["digest"], image["digest"]);
    assert_eq!(inspected[0]["manifest"]["layers"][0]["mediaType"], "application/wasm");
    assert_eq!(node.succeeds(&["rm", "app"]), "removed docker.io/library/app:latest\n");
    assert!(node.succeeds(&["gc"]).starts_with("0 images removed"));
    assert!(node.succeeds(&["gc", "--all"]).contains("1 images removed"));
    assert_eq!(node.list(), [Value::Null; 0]);
}

/// A power loss differs from SIGKILL only in losing unsynced data, and files are synced before they are moved into
/// place.
#[test]
fn killed_import_leaves_a_working_store() {
    let node = TestNode::new();
    let directory = node.path().join("tools");
    fs::create_dir(&directory).expect("made");
    fs::copy(node.path().join("app.wat"), directory.join("app.wat")).expect("copied");
    for n in 0..64_u8 {
        fs::write(directory.join(format!("data-{n}")), vec![n; 256 * 1024]).expect("written");
    }
    let mut killed = 0;
    for round in 0..25 {
        let mut import = node.command(&["import", "tools", "--name", "tools:1"]);
        let mut import = import.stdout(Stdio::null()).spawn().expect("husk starts");
        std::thread::sleep(Duration::from_millis(round * 12));
        import.kill().expect("killed");
        killed += u32::from(import.wait().expect("ended").code().is_none());
        for image in node.list() {
            assert_eq!(image["names"], serde_json::json!(["docker.io/library/tools:1"]));
            node.succeeds(&["inspect", "tools:1"]);
        }
    }
    assert!(killed > 0, "every import finished before it was killed");
    node.succeeds(&["import", "tools", "--name", "tools:1"]);
    let images = node.path().join("data/images");
    let count = |directory: &str| fs::read_dir(images.join(directory)).expect("a directory").count();
    // The store holds only the one image: the interrupted imports left no blobs and no staging files.
    assert_eq!((count("blobs/sha256"), count("roots"), count("staging")), (3, 1, 0));

    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec:\n  restartPolicy: Never\n  containers:\n";
    let pod = format!("{pod}  - {{name: app, image: 'tools:1', imagePullPolicy: Never}}\n");
    fs::write(node.path().join("pod.yaml"), pod).expect("written");
    let mut run = command();
    run.current_dir(node.path()).args(["run", "pod.yaml", "--data-dir", "data"]);
    let run = run.stdin(Stdio::null()).output().expect("husk starts");
    assert_eq!(run.status.code(), Some(SUCCEEDED), "{}", String::from_utf8_lossy(&run.stderr));
}

#[test]
fn errors_name_their_cause() {
    let node = TestNode::new();
    fs::write(node.path().join("script.wasm"), "#!/bin/sh\n").expect("written");
    for (args, fragments) in [
        (&["import", "script.wasm"][..], &["script.wasm", "not a Wasm file"][..]),
        (&["import", "nowhere.tar"], &["nowhere.tar"]),
        (&["import", "app.wat", "--name", "A B"], &["A B", "invalid reference format"]),
        (&["rm", "nothing"], &["nothing", "husk image ls"]),
        (&["inspect", "nothing:1"], &["nothing:1"]),
        (&["gc", "--high", "50"], &["imageGCLowThresholdPercent"]),
    ] {
        let stderr = node.rejects(args);
        for fragment in fragments {
            assert!(stderr.contains(fragment), "`{fragment}` is not in: {stderr}");
        }
    }
    assert_eq!(node.list(), [Value::Null; 0]);
}
