//! The table that describes the data directory.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use husk_test_support::world::{LOOPBACK_ONLY, World, shell, sleeper};
use husk_util::data_dir::{Kind, owner_of};
use serde_json::json;

/// Returns whether the permissions let no other user read a file, or any file in a directory.
fn is_private(path: &Path) -> bool {
    path.metadata().expect("an entry").permissions().mode() & 0o077 == 0
        || path.read_dir().is_ok_and(|entries| entries.flatten().all(|entry| is_private(&entry.path())))
}

fn assert_matches_table(data: &Path) {
    for found in data.read_dir().expect("a directory").flatten() {
        let name = found.file_name().into_string().expect("UTF-8");
        let entry = owner_of(&name).unwrap_or_else(|| panic!("add {name} to the table in husk-util's data_dir.rs"));

        assert!(entry.kind == Kind::Other || found.path().is_dir() != (entry.kind == Kind::File), "type of {name}");
        assert!(!entry.is_secret || is_private(&found.path()), "other users can read {name}");
        assert_eq!(entry.spare.is_some(), data.join(format!(".{}.spare", entry.path)).exists(), "spare of {name}");
    }
}

#[test]
fn table_describes_all_entries() {
    let Some(mut world) = World::isolated(LOOPBACK_ONLY) else { return };
    world.configure("husk: {otlp: {endpoint: 'http://127.0.0.1:9', interval: 1s}}");
    world.start();
    world.seed_code_cache();

    let module = world.path("app.wat").display().to_string();
    std::fs::write(&module, sleeper("app")).expect("written");
    world.husk_stdout(&["image", "import", "--name", "app:1", "--data-dir", &world.data.to_string_lossy(), &module]);

    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "stringData": {"a": "b"}});
    world.send("POST", "/api/v1/namespaces/default/secrets", &secret).ok();
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let mut spec = shell("echo a > /tmp/a; echo written; sleep 1000");
    spec["volumes"] = json!([
        {"name": "a", "secret": {"secretName": "a"}},
        {"name": "b", "emptyDir": {}},
        {"name": "c", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}},
    ]);
    spec["containers"][0]["volumeMounts"] =
        ["a", "b", "c"].iter().map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
    world.create("app", &spec);
    world.until("the output", |world| world.container_log("app", "app").filter(|log| log.contains("written")));
    world.until("the export's queue", |world| world.data.join("otlp").exists().then_some(()));
    world.terminate();

    // The second start creates the remaining spares, and has damage to repair.
    std::fs::write(world.data.join("state.redb"), [7; 8192]).expect("written");
    world.start();
    world.wait_until_running("app");
    world.terminate();

    assert_matches_table(&world.data);
    for name in ["images", "pod-logs", "pods", "state.key", "volumes"] {
        assert!(world.data.join(name).exists(), "{name}");
    }
}
