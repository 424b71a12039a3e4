//! Input that cannot run is rejected with a message that names the file, the field and the remedy. Nothing is started.

use std::fs;
use std::path::Path;
use std::process::Output;

use husk_test_support::husk::{BAD_INPUT, SUCCEEDED, command, output};

/// Runs a manifest in a directory that may contain other files, asserts that it is rejected, and returns the error.
fn run_rejected(directory: &Path, manifest: &str) -> String {
    let path = directory.join("pod.yaml");
    fs::write(&path, manifest).expect("written");
    let refused = output(&["run", &path.display().to_string(), "-o", "json"]);
    rejection(&refused)
}

fn rejection(refused: &Output) -> String {
    let rejection = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(BAD_INPUT), "{rejection}");
    assert!(refused.stdout.is_empty(), "something was started: {}", String::from_utf8_lossy(&refused.stdout));
    rejection
}

fn pod(spec: &str) -> String {
    format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: bad}}\nspec:\n{spec}\n")
}

fn with_image(image: &str) -> String {
    pod(&format!("  containers:\n  - {{name: app, image: {image}}}"))
}

#[test]
fn linux_images_are_explained() {
    let directory = tempfile::tempdir().expect("a directory");
    for image in ["redis", "docker.io/library/ubuntu:24.04"] {
        let message = run_rejected(directory.path(), &with_image(image));
        assert!(message.contains("cannot run Linux images"), "{message}");
    }
}

#[test]
fn invalid_manifests_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let app = "  containers:\n  - {name: app, image: busybox";
    for (manifest, fragments) in [
        ("a: [b\nc: }".to_owned(), &["pod.yaml:", "this is not YAML"][..]),
        (pod(&format!("{app}}}\n  - {{name: app, image: busybox}}")), &["spec.containers[1].name", "app"]),
        (
            pod(&format!(
                "  initContainers:\n  - {{name: i, image: busybox, livenessProbe: {{exec: {{command: [x]}}}}}}\n{app}}}"
            )),
            &["spec.initContainers[0].livenessProbe"],
        ),
        (
            pod(&format!("{app}, livenessProbe: {{exec: {{command: [x]}}, tcpSocket: {{port: 1}}}}}}")),
            &["spec.containers[0].livenessProbe"],
        ),
        (
            pod(&format!(
                "{app}, restartPolicyRules: [{{action: Restart, exitCodes: {{operator: In, values: [1]}}}}]}}"
            )),
            &["spec.containers[0].restartPolicy"],
        ),
        (
            pod(&format!("{app}, resources: {{requests: {{memory: 2Gi}}, limits: {{memory: 1Gi}}}}}}")),
            &["spec.containers[0].resources.requests", "limit"],
        ),
        (pod(&format!("  activeDeadlineSeconds: -5\n{app}}}")), &["spec.activeDeadlineSeconds", "-5"]),
        (
            pod(&format!("{app}, readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: -1}}}}")),
            &["spec.containers[0].readinessProbe.periodSeconds"],
        ),
        (pod(&format!("{app}, livenesProbe: {{}}}}")), &["spec.containers[0].livenesProbe", "livenessProbe"]),
        (pod("  containers:\n  - {name: a/b, image: busybox}"), &["spec.containers[0].name", "a/b"]),
        (pod("  containers:\n  - {name: a b, image: busybox}"), &["spec.containers[0].name", "a b"]),
        (
            pod(&format!("  containers:\n  - {{name: {}, image: busybox}}", "a".repeat(300))),
            &["spec.containers[0].name"],
        ),
    ] {
        let rejection = run_rejected(directory.path(), &manifest);
        for fragment in fragments {
            assert!(rejection.contains(fragment), "`{fragment}` is not in: {rejection}\n{manifest}");
        }
        assert!(rejection.contains("pod.yaml:") && rejection.contains("nothing was started"), "{rejection}");
    }
}

#[test]
fn all_errors_are_reported_at_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let manifest = pod("  restartPolicy: Sometimes\n  containers:\n  - {name: A, image: busybox}\n  - {name: ok}");
    let rejection = run_rejected(directory.path(), &manifest);
    for field in ["spec.restartPolicy", "spec.containers[0].name", "spec.containers[1].image"] {
        assert!(rejection.contains(field), "{rejection}");
    }
}

#[test]
fn unusable_images_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let path_of = |name: &str| directory.path().join(name);
    fs::write(path_of("text.wasm"), "#!/bin/sh\necho hello\n").expect("written");
    fs::write(path_of("entry.wat"), "(module (func (export \"helper\")))").expect("written");
    let imports = "(component (import \"acme:rocket/launch@1.0.0\" (instance (export \"fire\" (func)))))";
    fs::write(path_of("rocket.wat"), imports).expect("written");
    fs::write(path_of("cut.wasm"), b"\0asm\x01\0\0\0\x01\x40\x01\x60").expect("written");
    for (image, fragments) in [
        ("mysql:8", &["mysql", "--image"][..]),
        ("./missing.wasm", &["missing.wasm"]),
        ("./text.wasm", &["text.wasm", "not a Wasm file"]),
        ("./cut.wasm", &["cut.wasm", "truncated"]),
        ("./rocket.wat", &["rocket.wat", "acme:rocket/launch"]),
        ("./entry.wat", &["entry.wat", "entry"]),
    ] {
        let rejection = run_rejected(directory.path(), &with_image(image));
        for fragment in fragments {
            assert!(rejection.contains(fragment), "`{fragment}` is not in: {rejection}");
        }
        assert!(rejection.contains("spec.containers[0].image"), "{rejection}");
    }
}

#[test]
fn missing_host_path_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let missing = directory.path().join("missing");
    let spec = format!(
        "  volumes:\n  - {{name: v, hostPath: {{path: {}, type: Directory}}}}\n  containers:\n  \
         - {{name: app, image: busybox, volumeMounts: [{{name: v, mountPath: /v}}]}}",
        missing.display()
    );
    let rejection = run_rejected(directory.path(), &pod(&spec));
    assert!(
        rejection.contains("spec.volumes[0].hostPath.path") && rejection.contains("DirectoryOrCreate"),
        "{rejection}"
    );
}

#[test]
fn oversized_and_missing_files_are_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("big.yaml");
    let line = "# nothing but a very long comment, line after line after line\n";
    fs::write(&path, line.repeat(100_000_000 / line.len() + 1)).expect("written");
    let refused = output(&["run", &path.display().to_string()]);
    let size_error = rejection(&refused);
    assert!(size_error.contains("big.yaml") && size_error.contains("is longer than"), "{size_error}");

    let bomb = "a: &a [x,x,x,x,x,x,x,x,x]\n".to_owned()
        + &('b'..='i')
            .zip('a'..='h')
            .map(|(name, last)| format!("{name}: &{name} [{}]\n", vec![format!("*{last}"); 9].join(",")))
            .collect::<String>();
    // Embed the alias bomb in an otherwise valid pod.
    let indented: String = bomb.lines().map(|line| format!("    {line}\n")).collect();
    let carrier = with_image("busybox")
        .replace("metadata: {name: bad}", &format!("metadata:\n  name: bad\n  labels:\n{indented}"));
    let bomb_error = run_rejected(directory.path(), &carrier);
    assert!(bomb_error.contains("pod.yaml") && bomb_error.contains("expands to more than"), "{bomb_error}");

    let missing = output(&["run", "no/such/pod.yaml"]);
    assert!(rejection(&missing).contains("no/such/pod.yaml"));

    let nothing = command().args(["run"]).output().expect("husk starts");
    assert_eq!(nothing.status.code(), Some(BAD_INPUT));
}

#[test]
fn manifest_without_pods_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    for nothing in ["", "---\n", "apiVersion: v1\nkind: List\nitems: []\n"] {
        let rejection = run_rejected(directory.path(), nothing);
        assert!(
            rejection.contains("pod.yaml") && (rejection.contains("no object") || rejection.contains("no pod")),
            "{rejection}"
        );
    }
}

#[test]
fn unusable_directories_are_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let (path, file) = (directory.path().join("pod.yaml"), directory.path().join("file"));
    fs::write(directory.path().join("tiny.wat"), "(module (func (export \"_start\")))").expect("written");
    fs::write(&path, pod("  restartPolicy: Never\n  containers:\n  - {name: app, image: ./tiny.wat}"))
        .expect("written");
    fs::write(&file, "").expect("written");
    let (path, file) = (path.display().to_string(), file.display().to_string());
    for flag in ["--data-dir", "--cache-dir"] {
        let rejection = rejection(&output(&["run", &path, flag, &file]));
        assert!(rejection.contains(&file), "{rejection}");
    }
    // An unusable default cache directory is only a warning.
    let mut run = command();
    run.args(["run", &path]).env_remove("HUSK_CACHE").env("XDG_CACHE_HOME", &file);
    let ran = run.output().expect("husk starts");
    let rejection = String::from_utf8_lossy(&ran.stderr);
    assert_eq!(ran.status.code(), Some(SUCCEEDED), "{rejection}");
    assert!(rejection.contains("warning") && rejection.contains(&file), "{rejection}");
}

#[test]
fn check_reports_location_and_exits_with_2() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    fs::write(&path, pod("  containers:\n  - name: App\n    image: busybox")).expect("written");
    let checked = output(&["check", &path.display().to_string()]);
    assert_eq!(checked.status.code(), Some(BAD_INPUT));
    let rejection = String::from_utf8_lossy(&checked.stderr);
    assert!(rejection.contains("pod.yaml:6: error: spec.containers[0].name"), "{rejection}");
}

#[test]
fn oversized_input_is_rejected_with_its_limit() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("pod.yaml"), with_image("pause")).expect("written");
    fs::File::create(directory.path().join("big")).and_then(|file| file.set_len(100 << 20)).expect("a sparse file");

    for (line, mebibytes) in [
        ("simulate pod.yaml --scenario big", 3),
        ("simulate pod.yaml --scenario /dev/zero", 3),
        ("check -", 3),
        ("run pod.yaml --config big", 1),
        ("run pod.yaml --config /dev/zero", 1),
        ("join --data-dir data --file -", 1),
        ("board apply big", 64),
    ] {
        let stdin = fs::File::open(directory.path().join("big")).expect("opened");
        let refused = command().args(line.split(' ')).current_dir(&directory).stdin(stdin).output().expect("husk runs");
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(
            !refused.status.success() && message.contains(&format!("{} bytes", mebibytes << 20)),
            "{line}: {message}"
        );
    }
}
