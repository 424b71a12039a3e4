//! The files that a pod finds in its volumes, and the ways to hand them to another user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

/// Returns a pod that runs a script once, with a volume at `/data`.
fn job(script: &str, source: (&str, Value)) -> Value {
    let mut spec = shell(script);
    spec["restartPolicy"] = json!("Never");
    spec["volumes"] = json!([{"name": "data", source.0: source.1}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec
}

/// Runs a pod to its end, and returns the log of its container.
fn run(world: &mut World, name: &str, spec: &Value) -> String {
    world.create(name, spec);
    world.pod_until(name, |pod| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")));
    world.container_log(name, spec["containers"][0]["name"].as_str().expect("a name")).expect("a log")
}

fn is_root() -> bool {
    husk_prerequisites::ROOT.check(fs::metadata("/proc/self/stat").expect("a file").uid() == 0)
}

#[test]
fn missing_sources_become_empty_directories() {
    let mut world = World::new(&[]);
    let path = world.path("new/dir");
    run(&mut world, "host", &job("touch /data/file", ("hostPath", json!({"path": path}))));
    assert!(path.join("file").exists());

    let mut spec = job("ls -A /data; touch /data/file", ("configMap", json!({"name": "none", "optional": true})));
    spec["containers"][0]["volumeMounts"][0]["subPath"] = json!("extra");
    assert_eq!(run(&mut world, "sub-path", &spec), "touch: /data/file: Read-only file system\n");
}

#[test]
fn init_container_hands_files_to_another_user() {
    if !is_root() {
        return;
    }

    let mut world = World::new(&[]);
    let cases = [
        ("root", true, json!({}), "written 1883 700\n"),
        ("own-ids", false, json!({}), "written 1883 700\n"),
        ("added", true, json!({"drop": ["ALL"], "add": ["CHOWN"]}), "written 1883 700\n"),
        ("dropped", true, json!({"drop": ["ALL"]}), "denied 0 700\n"),
    ];
    for (name, host_users, capabilities, expected) in cases {
        let script =
            "echo $(touch /data/db/file 2> /dev/null && echo written || echo denied) $(stat -c '%u %a' /data/db)";
        let mut spec = job(script, ("emptyDir", json!({})));
        let mut init = spec["containers"][0].clone();
        init["name"] = json!("init");
        init["command"] = json!(["sh", "-c", "mkdir -m 700 /data/db; chown -R 1883 /data; true"]);
        init["securityContext"] = json!({"capabilities": capabilities});

        spec["initContainers"] = json!([init]);
        spec["hostUsers"] = json!(host_users);
        spec["containers"][0]["securityContext"] = json!({"runAsUser": 1883});
        assert_eq!(run(&mut world, name, &spec), expected, "{name}");
    }
}

#[test]
fn fs_group_covers_existing_files() {
    if !is_root() {
        return;
    }

    let mut world = World::new(&[]);
    let requests = json!({"requests": {"storage": "1Mi"}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": requests}});
    world.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim);
    let outside = world.path("outside");
    fs::write(&outside, "").expect("written");
    fs::set_permissions(&outside, Permissions::from_mode(0o600)).expect("changed");

    let on_claim = |script: &str| job(script, ("persistentVolumeClaim", json!({"claimName": "data"})));
    let fill = format!("umask 077; mkdir -p /data/a/b; touch /data/a/b/file; ln -s {} /data/link", outside.display());
    assert_eq!(run(&mut world, "fill", &on_claim(&fill)), "");

    // Each pod closes the file again, which the next one notices only if it changes all files.
    let steps = [
        (3000, "OnRootMismatch", "2770:3000 660:3000\n"),
        (3000, "OnRootMismatch", "2770:3000 600:3000\n"),
        (3000, "Always", "2770:3000 660:3000\n"),
        (4000, "OnRootMismatch", "2770:4000 660:4000\n"),
    ];
    for (index, (group, policy, expected)) in steps.into_iter().enumerate() {
        let mut spec = on_claim("cd /data/a; stat -c %a:%g b b/file | xargs; chmod 600 b/file");
        spec["securityContext"] = json!({"fsGroup": group, "fsGroupChangePolicy": policy});
        assert_eq!(run(&mut world, &format!("pod-{index}"), &spec), expected, "{index}");
    }
    let outside = fs::metadata(outside).expect("a file");
    assert_eq!((outside.mode() & 0o777, outside.gid()), (0o600, 0));
}

#[test]
fn modes_survive_a_restart_of_the_agent() {
    let mut world = World::new(&[]);
    let mut spec = job(
        "[ -e /data/old ] || chmod 750 /data; ls /data; touch /data/old; stat -c %a /data; sleep 1000",
        ("emptyDir", json!({})),
    );
    spec["restartPolicy"] = json!("Always");
    let container = spec["containers"][0]["name"].as_str().expect("a name");
    world.create("web", &spec);
    world.until("the first run", |world| world.container_log("web", container).filter(|log| log == "750\n"));

    world.kill();
    world.start();
    let second = |log: &String| log.starts_with("old\n") && log.lines().count() == 2;
    assert_eq!(
        world.until("the second run", |world| world.container_log("web", container).filter(second)),
        "old\n750\n"
    );
}

#[test]
fn shell_runs_in_a_built_in_image() {
    let mut world = World::new(&[]);
    let log = world.path("logs");
    fs::create_dir(&log).expect("created");
    fs::write(log.join("0.log"), "line\n").expect("written");
    symlink("/data/0.log", log.join("current")).expect("linked");

    let mut spec = job("cat /data/current", ("hostPath", json!({"path": log})));
    spec["containers"][0]["image"] = json!("nginx");
    assert_eq!(run(&mut world, "web", &spec), "line\n");
}
