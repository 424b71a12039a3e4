//! An agent with `--confine`, and the limit on host paths.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::Path;

use husk_prerequisites::{MOUNT_NAMESPACE, ROOT};
use husk_test_support::registry::{Image, Registry};
use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

use crate::agent::pulls::{insecure, pod_with_image};

fn with_host_path(script: &str, path: &Path) -> Value {
    let mut spec = shell(&format!("{script}; sleep 100000"));
    spec["volumes"] = json!([{"name": "host", "hostPath": {"path": path, "type": "DirectoryOrCreate"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "host", "mountPath": "/host"}]);
    spec
}

fn status_field(world: &World, name: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{}/status", world.pid())).expect("a process");
    status.lines().find_map(|line| line.strip_prefix(name)).expect(name).trim().to_owned()
}

#[test]
fn existing_pods_and_owners_survive_confinement() {
    let has_namespaces =
        std::process::Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|it| it.success());
    if !ROOT.check(fs::metadata("/proc/self/stat").is_ok_and(|own| own.uid() == 0))
        || !MOUNT_NAMESPACE.check(has_namespaces)
    {
        return;
    }
    // The temporary directory stays writable in any case.
    let host = tempfile::tempdir_in("/var/tmp").expect("a directory");
    std::os::unix::fs::chown(&host, Some(1000), None).expect("changed");
    let mut spec = with_host_path("echo start >> /host/starts", host.path());
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 2000});

    let mut world = World::configured("{}");
    let uid = world.create("old", &spec)["metadata"]["uid"].clone();
    let starts = |count: usize| {
        let file = host.path().join("starts");
        move |_: &World| fs::read_to_string(&file).ok().filter(|text| text.lines().count() == count)
    };
    world.until("the first start", starts(1));
    assert_eq!(status_field(&world, "NoNewPrivs:"), "0");

    world.extra_args.push("--confine".into());
    for (count, config) in [(2, json!({})), (3, json!({"husk": {"allowedHostPaths": [host.path()]}}))] {
        world.terminate();
        world.configure(&config.to_string());
        world.start();
        world.until("another start", starts(count));
        assert_eq!(world.wait_until_running("old")["metadata"]["uid"], uid);
        assert_eq!(
            ["NoNewPrivs:", "Seccomp:", "CapEff:"].map(|name| status_field(&world, name)),
            ["1", "2", "00000000000004db"]
        );
    }

    let written = fs::metadata(host.path().join("starts")).expect("a file");
    assert_eq!((written.uid(), written.gid()), (1000, 2000));
}

#[test]
fn confined_agent_pulls_and_compiles() {
    let Some(registry) = Registry::start() else { return };
    registry.push("app", "1", &Image::sleeper("confined"));
    let mut world = World::without_agent(&[]);
    world.configure(&insecure(&[&registry.host], "allowedHostPaths: []"));
    world.extra_args.push("--confine".into());
    world.start();

    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    world.wait_until_running("app");
}

#[test]
fn host_paths_stay_inside_the_listed_directories() {
    let host = tempfile::tempdir().expect("a directory");
    let [allowed, other] = ["allowed", "allowed-not"].map(|name| host.path().join(name));
    [&allowed, &other].iter().for_each(|dir| fs::create_dir(dir).expect("created"));
    symlink(&other, allowed.join("absolute")).expect("a symlink");
    symlink("../allowed-not", allowed.join("relative")).expect("a symlink");

    let mut world = World::configured(&json!({"husk": {"allowedHostPaths": [allowed]}}).to_string());
    world.create("inside", &with_host_path("touch /host/file", &allowed.join("new/dir")));
    world.until("the file", |_| allowed.join("new/dir/file").exists().then_some(()));

    world.create("outside", &with_host_path("touch /host/file", &other));
    world.event("outside", "FailedMount", "is outside husk.allowedHostPaths");
    for (name, path) in [("absolute", "absolute"), ("relative", "relative"), ("below", "relative/new")] {
        world.create(name, &with_host_path("touch /host/file", &allowed.join(path)));
        world.event(name, "FailedMount", "");
    }
    assert_eq!(fs::read_dir(other).expect("a directory").count(), 0);
}
