//! Secrets stay off the disk in plain text.

use std::fs;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const PASSWORD: &str = "correct horse battery";

/// Returns the files under a directory that contain a text, as it is or in Base64.
pub(crate) fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let forms = [text.to_owned(), BASE64_STANDARD.encode(text)];
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (path, Ok(kind)) = (entry.path(), entry.file_type()) else { continue };
        if kind.is_dir() {
            found.extend(files_with(&path, text));
        } else if kind.is_file()
            && let Ok(bytes) = fs::read(&path)
            && forms.iter().any(|form| String::from_utf8_lossy(&bytes).contains(form.as_str()))
        {
            found.push(path);
        }
    }
    found
}

/// Returns whether the machine has a tmpfs on which any agent can keep Secret volumes.
pub(crate) fn has_shared_memory() -> bool {
    let mounts = fs::read_to_string("/proc/mounts").expect("Linux");
    husk_prerequisites::SHARED_MEMORY.check(mounts.contains(" /dev/shm tmpfs rw"))
}

/// Returns a Secret with a copy of its value in an annotation, as `kubectl apply` makes one.
fn secret() -> Value {
    let metadata = json!({"name": "db", "annotations": {"example.com/copy": PASSWORD}});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": PASSWORD}})
}

#[test]
fn mounted_secret_is_not_on_disk() {
    if !has_shared_memory() {
        return;
    }
    let mut world = World::new(&[]);
    world.send("POST", SECRETS, &secret()).ok();
    let mut spec = shell("sleep 1000");
    spec["volumes"] = json!([
        {"name": "plain", "secret": {"secretName": "db"}},
        {"name": "mixed", "projected": {"sources": [{"secret": {"name": "db"}}]}},
    ]);
    spec["containers"][0]["volumeMounts"] =
        json!([{"name": "plain", "mountPath": "/plain"}, {"name": "mixed", "mountPath": "/mixed"}]);
    spec["containers"][0]["env"] =
        json!([{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}]);
    world.create("web", &spec);
    for _ in 0..2 {
        world.until("the pod reads the Secret", |world| {
            let read = ["exec", "web", "--", "cat", "/plain/password", "/mixed/password"];
            (world.husk(&read).output().ok()?.stdout == PASSWORD.repeat(2).as_bytes()).then_some(())
        });
        let token = world.husk_stdout(&["exec", "web", "--", "cat", TOKEN]);
        world.kill();
        for text in [PASSWORD, &token] {
            assert_eq!(files_with(&world.path(""), text), Vec::<PathBuf>::new());
        }
        world.start();
    }
    world.delete("web");
    world.wait_until_gone("web");
    assert_eq!(world.terminate(), Some(0));
}

#[test]
fn lost_key_locks_only_secrets() {
    let mut world = World::new(&[]);
    let uid = world.send("POST", SECRETS, &secret()).ok()["metadata"]["uid"].clone();
    let owned_by = |name: &str, owner: &str, uid: &Value| {
        let owners = json!([{"apiVersion": "v1", "kind": "Secret", "name": owner, "uid": uid}]);
        json!({"metadata": {"name": name, "ownerReferences": owners}})
    };
    world.send("POST", MAPS, &owned_by("owned", "db", &uid)).ok();
    world.create("web", &shell("sleep 1000"));
    world.kill();
    let (key, moved) = (world.data.join("state.key"), world.path("moved.key"));
    fs::rename(&key, &moved).expect("moved");
    fs::remove_file(world.data.join(".state.key.spare")).expect("removed");

    world.start();
    world.event("edge-7", "SecretsLocked", "secrets/default/db");
    world.wait_until_running("web");
    assert_eq!(world.get(&format!("{SECRETS}/db")).expect("a response").code, 404);
    // The garbage collector works, but does not take a locked Secret for a deleted one.
    world.send("POST", MAPS, &owned_by("garbage", "gone", &json!("gone"))).ok();
    world.until("the garbage is collected", |world| world.get(&format!("{MAPS}/garbage")).filter(|it| it.code == 404));
    world.get(&format!("{MAPS}/owned")).expect("a response").ok();

    std::os::unix::fs::symlink(&moved, &key).expect("linked");
    world.until("the key is read", |world| world.get(&format!("{SECRETS}/db")).filter(|it| it.code == 200));
    world.kill();
    world.start();
    let stored = world.get(&format!("{SECRETS}/db")).expect("a response").ok();
    assert_eq!(stored["data"]["password"], BASE64_STANDARD.encode(PASSWORD));
}

#[test]
fn list_of_metadata_has_annotations_that_are_on_disk() {
    use std::io::{Read as _, Write as _};

    let world = World::with_empty_cache(&[]);
    for name in ["a", "b", "c", "d"] {
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": "the-copy"});
        let metadata = json!({"name": name, "annotations": annotations});
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"a": "A".repeat(400_000)}});
        world.send("POST", "/api/v1/namespaces/default/secrets", &secret).ok();
    }

    let mut stream = std::os::unix::net::UnixStream::connect(world.path("husk.sock")).expect("connected");
    let accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    write!(stream, "GET /api/v1/secrets HTTP/1.0\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n").expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");

    assert_eq!(response.matches("the-copy").count(), 4);
    assert!(response.contains("PartialObjectMetadataList"));
}
