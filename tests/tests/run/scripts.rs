//! Typical init, probe and hook scripts give the same output in the built-in `busybox` image as in the real one.

use husk_test_support::husk::{SUCCEEDED, root, run, run_text};
use husk_test_support::ports;

/// The manifests `tests/faults/sh-NAME.yaml`, with the log of each under busybox 1.35.
const MANIFESTS: [(&str, &[&str]); 10] = [
    ("and-redirect", &["hi"]),
    ("background-trap", &["done"]),
    ("base64-secret", &["hello", "dXNlcjpwdw=="]),
    ("chown-chmod", &["prepared"]),
    ("double-bracket", &["", "", "# broker"]),
    ("find-cleanup", &["b.txt"]),
    ("ordinal", &["server-id=102", "2"]),
    ("random-password", &["32"]),
    ("source-env", &["SITE_ID=7", "SITE_NAME=north"]),
    ("tar-seed", &["x"]),
];

#[test]
fn scripts_match_busybox() {
    for (name, log) in MANIFESTS {
        let ended = run(&root().join(format!("tests/faults/sh-{name}.yaml")), &[]);
        let mut lines = ended.log("app");
        // Without root, `chown` reports that it has no effect.
        lines.retain(|line| !line.starts_with("chown: owners are unchanged"));
        assert_eq!(lines, log, "{name}");
        assert_eq!(ended.code, Some(SUCCEEDED), "{name}: {}", ended.stderr);
    }
}

#[test]
fn deep_recursion_does_not_overflow_the_stack() {
    let script = r#"(f() { if :; then while :; do case a in a) { x="`f`"; } ;; esac; break; done; fi; }; f)
        (f() { { { { { { { { { f; }; }; }; }; }; }; }; }; }; f); (x='eval $x'; eval $x); echo alive"#;
    let container = serde_json::json!({"name": "app", "image": "busybox", "command": ["sh", "-c", script]});
    let spec = serde_json::json!({"restartPolicy": "Never", "containers": [container]});
    let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "deep"}, "spec": spec});
    let ended = run_text(&pod.to_string(), &[]);
    let log = ended.log("app");
    assert!(log[..3].iter().all(|line| line.ends_with("check for infinite recursion")), "{log:?}");
    assert_eq!(log[3..], ["alive"]);
}

#[test]
fn script_waits_for_a_sidecar() {
    let manifest = std::fs::read_to_string(root().join("tests/faults/sh-wait-nc.yaml")).expect("the manifest exists");
    let port = ports::reserve();
    let ended = run_text(&manifest.replace("24080", &port.to_string()), &[]);
    assert_eq!(ended.log("app"), ["up"]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
}

#[test]
fn cp_copies_the_contents_of_dot() {
    let ended = run(&root().join("tests/faults/cp-dot.yaml"), &[]);
    assert_eq!(ended.log("app"), ["file"]);
    assert_eq!(ended.code, Some(SUCCEEDED), "{}", ended.stderr);
}
