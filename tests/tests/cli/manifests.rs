//! Applying manifests to an agent: ordering, error reporting, and images next to the manifest.

use std::path::Path;

use crate::agent::TestAgent;

fn pod(name: &str, image: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n  containers:\n  - name: app\n    image: {image}\n    command: [sh, -c, sleep 1000]\n"
    )
}

// spec: POD-01
#[test]
fn documents_apply_in_order_and_errors_have_locations() {
    let agent = TestAgent::start();
    let map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    let stream = [map("first"), pod("second", "busybox"), map("third")].join("---\n");
    let result = agent.with_input(&["apply", "-f", "-"], &stream).ok();
    assert_eq!(result, "configmap/first created\npod/second created\nconfigmap/third created\n");
    let json = r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fourth"}}
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "fifth"}}"#;
    let result = agent.with_input(&["apply", "-f", "-"], json).ok();
    assert_eq!(result, "configmap/fourth created\nconfigmap/fifth created\n");
    // A client-side error prevents the whole stream from being applied. A server-side error does not.
    let broken = [map("sixth"), pod("seventh", "busybox").replace("name: app", "name: App")].join("---\n");
    let err = agent.with_input(&["apply", "-f", "-"], &broken).failed();
    assert!(err.contains("-:11: error: spec.containers[0].name: Invalid value"), "{err}");
    assert_eq!(agent.husk(&["get", "cm", "sixth", "--ignore-not-found"]).ok(), "");
}

// spec: POD-02
#[test]
fn unknown_fields_fail_and_ignored_fields_warn() {
    let agent = TestAgent::start();
    let misspelt = pod("web", "busybox").replace("    image", "    livenesProbe: {}\n    image");
    let err = agent.with_input(&["apply", "-f", "-"], &misspelt).failed();
    let expected = "spec.containers[0].livenesProbe: unknown field; did you mean `livenessProbe`?";
    assert!(err.contains(expected), "{err}");
    let spec = |field: &str| pod("web", "busybox").replace("spec:\n", &format!("spec:\n  {field}\n"));
    let err =
        agent.with_input(&["apply", "-f", "-"], &spec("volumes: [{name: v, nfs: {server: a, path: /b}}]")).failed();
    assert!(err.contains("spec.volumes[0].nfs"), "{err}");
    // Only fields that have no effect anywhere cause a warning, not fields that only an agent honors.
    let result = agent.with_input(&["apply", "-f", "-"], &spec("shareProcessNamespace: true\n  priority: 7"));
    assert_eq!(result.code, 0, "{result:?}");
    assert!(result.err.contains("warning: spec.shareProcessNamespace: it has no effect"), "{}", result.err);
    assert!(!result.err.contains("spec.priority"), "{}", result.err);
}

#[test]
fn image_path_is_relative_to_its_manifest() {
    let agent = TestAgent::start();
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    write("own.wat", r#"(module (memory (export "memory") 1) (func (export "_start")))"#);
    let wait_for_success = |name: &str| {
        let wait_args = ["wait", "--for=jsonpath={.status.phase}=Succeeded", &format!("pod/{name}"), "--timeout=60s"];
        agent.husk(&wait_args).ok();
    };
    let manifest = |name: &str, image: &str| {
        let kind = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n");
        format!("{kind}  containers:\n  - name: app\n    image: {image}\n")
    };
    let file = write("web.yaml", &manifest("web", "./own.wat"));
    assert_eq!(agent.husk(&["apply", "-f", &file]).ok(), "pod/web created\n");
    wait_for_success("web");
    assert_eq!(agent.husk(&["apply", "-f", &file]).ok(), "pod/web unchanged\n");
    let image = agent.husk(&["get", "pod", "web", "-o", "jsonpath={.spec.containers[0].image}"]).ok();
    assert!(Path::new(&image).is_absolute() && image.ends_with("/own.wat"), "{image}");
    // The manifest's own path may be relative too.
    write("db.yaml", &manifest("db", "own.wat"));
    let mut create = agent.command(&["create", "-f", "db.yaml"]);
    let output = create.current_dir(directory.path()).output().expect("husk starts");
    assert!(output.status.success(), "{output:?}");
    wait_for_success("db");
    let lost = write("lost.yaml", &manifest("lost", "missing.wasm"));
    let err = agent.husk(&["apply", "-f", &lost]).failed();
    let expected = "lost.yaml:8: error: spec.containers[0].image: ";
    assert!(
        err.contains(expected) && err.contains("does not exist: image paths are relative to the manifest's directory"),
        "{err}"
    );
}
