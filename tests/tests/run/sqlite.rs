//! SQLite in the pods of two `husk` processes that share a directory.

use std::path::Path;

use husk_prerequisites::built::{guest, has_c_guests};
use husk_test_support::husk::{run_text, start};
use serde_json::json;

fn pod(volume: &Path, steps: &[&str]) -> String {
    let container = json!({
        "name": "app",
        "image": guest("sql-tool.wasm"),
        "args": ([&["/data/a.db"], steps].concat()),
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let volumes = json!([{"name": "data", "hostPath": {"path": volume}}]);
    let spec = json!({"restartPolicy": "Never", "volumes": volumes, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}).to_string()
}

#[test]
fn lock_ends_with_its_process() {
    if !has_c_guests() {
        return;
    }
    let volume = tempfile::tempdir().expect("a directory");
    let manifest = volume.path().join("writer.json");
    let uncommitted = "begin; pragma cache_size = 5; insert into t values (zeroblob(500000))";
    let steps = ["create table t(x); insert into t values (1)", uncommitted, "select count(*) from t", "sleep"];
    std::fs::write(&manifest, pod(volume.path(), &steps)).expect("written");
    let reader = pod(volume.path(), &["select count(*) from t", "pragma integrity_check"]);

    let mut writer = start(&manifest, &[]);
    writer.wait_for_log("app", "2");
    assert_eq!(run_text(&reader, &[]).log("app"), ["database is locked"; 2]);

    // This sends SIGKILL.
    drop(writer);
    assert!(volume.path().join("a.db.lock").is_dir());
    assert_eq!(run_text(&reader, &[]).log("app"), ["1", "ok"]);
}
