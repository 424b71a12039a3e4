//! Ownership of the files of pods. If the agent is not root, all pods run as the agent's user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use husk_test_support::world::{World, is_ready, restarts, shell};
use serde_json::{Value, json};

/// Number of IDs in the range of a pod with `hostUsers: false`.
const IDS_PER_POD: u32 = 65_536;

fn owner(path: &Path) -> (u32, u32) {
    let metadata = fs::symlink_metadata(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    (metadata.uid(), metadata.gid())
}

/// Returns the user and group of this test, which the agent inherits.
fn own_ids() -> (u32, u32) {
    // The `/proc/self` symlink itself is owned by root.
    owner(Path::new("/proc/self/stat"))
}

/// Without root, a test checks only how an unprivileged agent behaves, and is reported as skipped.
fn is_root() -> bool {
    // The expected results depend on the actual user, even if the test is reported as skipped.
    let is_root = own_ids().0 == 0;
    husk_prerequisites::ROOT.check(is_root);
    is_root
}

fn volume(world: &World, pod: &Value, name: &str) -> PathBuf {
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    world.path(&format!("data/pods/{uid}/volumes/{name}"))
}

/// Mounts an `emptyDir` at `/data`.
fn with_data(mut spec: Value) -> Value {
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec
}

#[test]
fn file_modes_ignore_the_agents_umask() {
    let mut world = World::without_agent(&[]);
    world.wrapper = &["sh", "-c", "umask 077; exec \"$0\" \"$@\""];
    world.start();
    world.seed_code_cache();
    let mut spec = with_data(shell("cat /etc/hosts > /data/hosts && cat /etc/hostname > /data/hostname; sleep 1000"));
    spec["securityContext"] = json!({"runAsUser": 1000, "fsGroup": 3000});
    world.create("web", &spec);
    let pod = world.wait_until_running("web");
    let name = volume(&world, &pod, "data").join("hostname");
    let read = |_: &World| fs::read_to_string(&name).ok().filter(|read| read == "web\n");
    world.until("it has copied /etc/hostname", read);
    assert_eq!(fs::metadata(&name).expect("it exists").permissions().mode() & 0o777, 0o644);
}

#[test]
fn fs_group_does_not_stop_a_pod_in_a_user_namespace() {
    // As in a rootless container, the namespace has no ID but the agent's.
    const WRAPPERS: [&[&str]; 2] =
        [&["unshare", "--map-root-user"], &["unshare", "--map-user=1000", "--map-group=1000"]];

    for wrapper in WRAPPERS {
        let probe = std::process::Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").status();
        if !husk_prerequisites::MOUNT_NAMESPACE.check(probe.is_ok_and(|status| status.success())) {
            return;
        }

        let mut world = World::without_agent(&[]);
        world.wrapper = wrapper;
        world.start();
        world.seed_code_cache();

        let mut spec = with_data(shell("echo written > /data/file; sleep 1000"));
        spec["securityContext"] = json!({"runAsUser": 2000, "fsGroup": 3000});
        world.create("web", &spec);
        let pod = world.wait_until_running("web");

        let file = volume(&world, &pod, "data").join("file");
        world.until("it has written", |_| fs::read_to_string(&file).ok().filter(|text| text == "written\n"));
    }
}

#[test]
fn first_writes_of_different_users_succeed_on_an_idle_agent() {
    let mut world = World::new(&[]);
    let secret = world.path("secret");
    fs::write(&secret, "").expect("written");
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).expect("changed");

    // Idle threads exit after 10 s. The first two commands need the agent's credentials, which the third must not keep.
    let script = "sleep 12; echo 1 >/tmp/a && cat /etc/hosts >/dev/null && \
                  if cat /secret 2>/dev/null; then echo read; else echo denied; fi; sleep 1000";
    let users = [1000, 2000, 0];
    for user in users {
        let mut spec = shell(script);
        spec["securityContext"] = json!({"runAsUser": user});
        spec["volumes"] = json!([{"name": "secret", "hostPath": {"path": secret}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "secret", "mountPath": "/secret"}]);
        world.create(&format!("user-{user}"), &spec);
    }

    for user in users {
        let log = |world: &World| world.container_log(&format!("user-{user}"), "app").filter(|log| !log.is_empty());
        assert_eq!(world.until("it has written", log), if user != 0 && is_root() { "denied\n" } else { "read\n" });
    }
}

// spec: META-06
#[test]
fn file_access_uses_the_pods_user_and_groups() {
    let mut world = World::new(&[]);
    let host = world.path("host");
    fs::create_dir(&host).expect("a directory");
    fs::set_permissions(&host, Permissions::from_mode(0o777)).expect("everybody's");
    for (name, group) in [("root-only", 0), ("of-the-group", 3000), ("of-another", 4000)] {
        let path = host.join(name);
        fs::write(&path, "read\n").expect("written");
        if is_root() {
            chown(&path, None, Some(group)).expect("the group is changed");
        }
        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("closed");
    }
    let script = "mkdir /host/folder && echo x > /host/folder/file && echo x > /data/made && echo x > /tmp/x
        for name in root-only of-the-group of-another; do cat /host/$name > /data/$name 2> /dev/null || echo no > /data/$name; done
        rm -f /host/root-only; echo done > /dev/termination-log; echo x > /data/done; sleep 1000";
    let mut spec = with_data(shell(script));
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 2000, "fsGroup": 3000});
    spec["volumes"] = json!([spec["volumes"][0], {"name": "host", "hostPath": {"path": host}}]);
    let mounts = &mut spec["containers"][0]["volumeMounts"];
    *mounts = json!([mounts[0], {"name": "host", "mountPath": "/host"}]);
    let ready = json!({"exec": {"command": ["sh", "-c", "test -f /data/done && echo x > /host/probed"]}, "periodSeconds": 1, "timeoutSeconds": 60});
    spec["containers"][0]["readinessProbe"] = ready;
    // A pod cannot make the agent read a file that the pod itself cannot open.
    fs::write(world.path("closed"), "secret").expect("written");
    fs::set_permissions(world.path("closed"), Permissions::from_mode(0o600)).expect("closed");
    let mut mounts = vec![json!({"name": "data", "mountPath": "/sub", "subPath": "sub/folder"})];
    for (name, read_only) in [("closed", false), ("read-only", true)] {
        let volumes = spec["volumes"].as_array_mut().expect("volumes");
        volumes.push(json!({"name": name, "hostPath": {"path": world.path("closed"), "type": "File"}}));
        mounts.push(json!({"name": name, "mountPath": format!("/{name}"), "readOnly": read_only}));
    }
    let script = "for name in closed read-only; do cat /$name > /sub/$name 2> /dev/null || echo no > /sub/$name; done
        mv /closed /dev/termination-log; true";
    spec["initContainers"] =
        json!([{"name": "thief", "image": "busybox", "command": ["sh", "-c", script], "volumeMounts": mounts}]);
    world.create("web", &spec);
    let pod = world.wait_until_running("web");
    let data = volume(&world, &pod, "data");
    let read = |name: &str| fs::read_to_string(data.join(name)).expect("it exists");
    if !is_root() {
        assert_eq!([owner(&host.join("folder/file")), owner(&data.join("made"))], [own_ids(); 2]);
        return;
    }
    let pod_ids = (1000, 2000);
    for made in ["folder", "folder/file", "probed"] {
        assert_eq!(owner(&host.join(made)), pod_ids, "{made}");
    }
    // As with any setgid directory, new files inherit its group.
    assert_eq!((owner(&data), owner(&data.join("made"))), ((0, 3000), (1000, 3000)));
    assert_eq!([read("root-only"), read("of-the-group"), read("of-another")], ["no\n", "read\n", "no\n"]);
    assert_eq!([read("sub/folder/closed"), read("sub/folder/read-only")], ["no\n"; 2]);
    assert_eq!([owner(&data.join("sub/folder")), owner(&data.join("sub/folder/closed"))], [(0, 3000), (1000, 3000)]);
    let ended = &pod["status"]["initContainerStatuses"][0]["state"]["terminated"];
    assert_eq!((&ended["exitCode"], &ended["message"]), (&json!(0), &Value::Null), "{ended}");
    assert!(!host.join("root-only").exists(), "the directory is world-writable, so any user can remove the file");
}

// spec: META-06
#[test]
fn run_as_non_root_defaults_to_nobody() {
    let mut world = World::new(&[]);
    let mut spec = with_data(shell("echo x > /data/made; sleep 1000"));
    spec["securityContext"] = json!({"runAsNonRoot": true});
    world.create("web", &spec);
    let pod = world.wait_until_running("web");
    let made = volume(&world, &pod, "data").join("made");
    world.until("it has written", |_| made.exists().then_some(()));
    assert_eq!(owner(&made), if is_root() { (65_534, 65_534) } else { own_ids() });
}

/// Returns `user.linux` and `volumeMounts` from a container's status.
fn user_and_mounts(pod: &Value, list: &str, n: usize) -> (Value, Value) {
    let status = &pod["status"][list][n];
    (status["user"]["linux"].clone(), status["volumeMounts"].clone())
}

// spec: STATE-05
#[test]
fn status_reports_user_and_volume_mounts() {
    let mut world = World::new(&[]);
    let mut spec = with_data(shell("sleep 1000"));
    spec["securityContext"] =
        json!({"runAsUser": 1000, "runAsGroup": 2000, "fsGroup": 3000, "supplementalGroups": [4000]});
    spec["containers"][0]["volumeMounts"] = json!([
        {"name": "data", "mountPath": "/data"},
        {"name": "data", "mountPath": "/plain", "readOnly": true},
        {"name": "data", "mountPath": "/all", "readOnly": true, "recursiveReadOnly": "IfPossible"},
    ]);
    // This container waits for a missing image, so its status has volume mounts but no user.
    let waiting = json!({
        "name": "waiting", "image": "nobody-has-it", "imagePullPolicy": "Never",
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let once = json!({"name": "once", "image": "busybox", "command": ["true"], "securityContext": {"runAsUser": 7}});
    spec["initContainers"] = json!([once]);
    spec["containers"] = json!([spec["containers"][0], waiting]);
    world.create("web", &spec);
    let runs = |pod: &Value| !pod["status"]["containerStatuses"][0]["state"]["running"].is_null();
    let pod = world.pod_until("web", runs);
    let (user, group) = own_ids();
    let mounted = json!({"name": "data", "mountPath": "/data"});
    let expected = |as_root: Value, own_group: u32| match is_root() {
        true => as_root,
        false => json!({"uid": user, "gid": own_group}),
    };
    let without_extra_groups = |mut linux: Value| {
        if !is_root() {
            linux.as_object_mut().expect("a user").remove("supplementalGroups").expect("some groups");
        }
        linux
    };
    let check = |pod: &Value| {
        let (linux, mounts) = user_and_mounts(pod, "containerStatuses", 0);
        let as_root = json!({"uid": 1000, "gid": 2000, "supplementalGroups": [2000, 3000, 4000]});
        assert_eq!(without_extra_groups(linux), expected(as_root, group));
        let plain = json!({"name": "data", "mountPath": "/plain", "readOnly": true, "recursiveReadOnly": "Disabled"});
        let all = json!({"name": "data", "mountPath": "/all", "readOnly": true, "recursiveReadOnly": "Enabled"});
        assert_eq!(mounts, json!([mounted, plain, all]));
        assert_eq!(user_and_mounts(pod, "containerStatuses", 1), (Value::Null, json!([mounted])));
        let (linux, mounts) = user_and_mounts(pod, "initContainerStatuses", 0);
        let as_root = json!({"uid": 7, "gid": 2000, "supplementalGroups": [2000, 3000, 4000]});
        assert_eq!((without_extra_groups(linux), mounts), (expected(as_root, group), Value::Null));
    };
    check(&pod);
    // The status of a completed init container survives an agent restart.
    world.kill();
    world.start();
    check(&world.pod_until("web", runs));
}

// spec: META-07
#[test]
fn user_namespaced_pod_gets_its_own_id_range() {
    let mut world = World::new(&[]);
    let script = "echo x > /data/made; echo x > /data/done; sleep 1000";
    let mut spec = with_data(shell(script));
    spec["hostUsers"] = false.into();
    world.create("first", &spec);
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 2000});
    world.create("second", &spec);
    let id_owners = |world: &mut World, name: &str| {
        let pod = world.wait_until_running(name);
        let data = volume(world, &pod, "data");
        world.until("it has written", |_| data.join("done").exists().then_some(()));
        if is_root() {
            let requested = json!(pod["spec"]["securityContext"]["runAsUser"].as_i64().unwrap_or(0));
            assert_eq!(
                user_and_mounts(&pod, "containerStatuses", 0).0["uid"],
                requested,
                "the pod's own ids are shown"
            );
        }
        (owner(&data), owner(&data.join("made")))
    };
    let (first, second) = (id_owners(&mut world, "first"), id_owners(&mut world, "second"));
    if !is_root() {
        assert_eq!([first.0, first.1, second.0, second.1], [own_ids(); 4]);
        return;
    }
    for (uid, gid) in [first.0, second.0] {
        assert!(uid == gid && uid >= IDS_PER_POD && uid % IDS_PER_POD == 0, "{uid} {gid}");
    }
    assert_ne!(first.0, second.0);
    assert_eq!(first.1, first.0);
    assert_eq!(second.1, (second.0.0 + 1000, second.0.1 + 2000));

    // After a restart, the pods keep their ranges and files, and no other pod gets those ranges.
    world.kill();
    world.start();
    assert_eq!((id_owners(&mut world, "first"), id_owners(&mut world, "second")), (first, second));
    world.create("third", &spec);
    let third = id_owners(&mut world, "third");
    assert!(![first.0, second.0].contains(&third.0), "{third:?}");
    let metric = |world: &World, name: &str| {
        let text = world.get("/metrics").expect("a response").body;
        let text = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        text.unwrap_or_else(|| panic!("no {name}"))
    };
    assert_eq!(metric(&world, "kubelet_started_user_namespaced_pods_total"), 3.0);
    assert_eq!(metric(&world, "kubelet_started_user_namespaced_pods_errors_total"), 0.0);

    // A pod cannot use IDs outside its range.
    spec["securityContext"]["runAsUser"] = IDS_PER_POD.into();
    world.create("beyond", &spec);
    let has_config_error = |pod: &Value| {
        pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] == "CreateContainerConfigError"
    };
    let pod = world.pod_until("beyond", has_config_error);
    let message = &pod["status"]["containerStatuses"][0]["state"]["waiting"]["message"];
    assert_eq!(message, "runAsUser: 65536 is outside the 65536 IDs of a pod with hostUsers: false");
}

// spec: META-07
#[test]
fn ids_per_pod_is_configurable() {
    let mut world = World::configured("userNamespaces: {idsPerPod: 131072}\n");
    let mut spec = with_data(shell("echo x > /data/made; sleep 1000"));
    spec["hostUsers"] = false.into();
    spec["securityContext"] = json!({"runAsUser": 100_000});
    world.create("web", &spec);
    let pod = world.wait_until_running("web");
    let made = volume(&world, &pod, "data").join("made");
    world.until("it has written", |_| made.exists().then_some(()));
    let expected = if is_root() { (2 * IDS_PER_POD + 100_000, 2 * IDS_PER_POD) } else { own_ids() };
    assert_eq!(owner(&made), expected);
    world.terminate();
    world.configure("userNamespaces: {idsPerPod: 1000}\n");
    assert_eq!(world.run_to_exit(), Some(2));
    assert!(world.log().contains("userNamespaces.idsPerPod: must be a multiple of 65536"), "{}", world.log());
}

/// Runs a pod that appends a row to a private file on the claim `data`, and returns what it then reads.
fn append_row(world: &mut World, name: &str, host_users: bool, host_path: Option<&Path>) -> String {
    let script =
        "umask 077; mkdir -p /data/db; echo $HOSTNAME >>/data/db/rows; cat /data/db/rows /host/secret; sleep 1000";
    let mut spec = with_data(shell(&format!("exec 2>/dev/null; {script}")));
    spec["hostUsers"] = host_users.into();
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 2000});
    spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);

    if let Some(path) = host_path {
        let mounts = &mut spec["containers"][0]["volumeMounts"];
        *mounts = json!([mounts[0], {"name": "host", "mountPath": "/host"}]);
        spec["volumes"] = json!([spec["volumes"][0], {"name": "host", "hostPath": {"path": path}}]);
    }
    world.create(name, &spec);
    world.until("it has written", |world| world.container_log(name, "app").filter(|log| log.contains(name)))
}

// spec: META-07
#[test]
fn claim_keeps_its_owners_from_pod_to_pod() {
    let mut world = World::new(&[]);
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": spec});
    world.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim).ok();

    // Each pod starts while the earlier ones run, as in a rolling update.
    append_row(&mut world, "host", true, None);
    append_row(&mut world, "first", false, None);
    assert_eq!(append_row(&mut world, "second", false, None), "host\nfirst\nsecond\n");
    if !is_root() {
        return;
    }

    // Earlier releases stored the files under the range of the pod that wrote them.
    let mut volumes = fs::read_dir(world.path("data/volumes")).expect("a directory").flatten();
    let rows = volumes.find_map(|entry| Some(entry.path().join("db/rows")).filter(|path| path.exists()));
    let rows = rows.expect("the claim's file");
    assert_eq!(owner(&rows), (1000, 2000));
    for path in rows.ancestors().take(2) {
        chown(path, Some(3 * IDS_PER_POD + 1000), Some(3 * IDS_PER_POD + 2000)).expect("changed");
    }
    append_row(&mut world, "upgraded", false, None);
    assert_eq!(owner(&rows), (1000, 2000));

    // A pod that declares both the claim and a directory of the host, but mounts only one, takes no file from others.
    let host = world.path("host");
    fs::create_dir(&host).expect("a directory");
    for mounted in ["data", "host"] {
        let mut spec = shell("sleep 1000");
        spec["hostUsers"] = false.into();
        spec["containers"][0]["volumeMounts"] = json!([{"name": mounted, "mountPath": "/v"}]);
        spec["volumes"] = json!([
            {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "host", "hostPath": {"path": host}},
        ]);

        let name = format!("only-{mounted}");
        world.create(&name, &spec);
        world.wait_until_running(&name);
        assert_eq!(owner(&rows), (1000, 2000), "{name}");
    }

    // A pod that also mounts a directory of the host is still a stranger there.
    fs::write(host.join("secret"), "secret\n").expect("written");
    chown(host.join("secret"), Some(1000), Some(2000)).expect("changed");
    fs::set_permissions(host.join("secret"), Permissions::from_mode(0o660)).expect("closed");
    for name in ["third", "fourth"] {
        append_row(&mut world, name, false, Some(&host));
    }

    world.husk_stdout(&["exec", "third", "--", "sh", "-c", "echo again >>/data/db/rows && ! cat /host/secret"]);
    assert!(append_row(&mut world, "last", false, None).ends_with("upgraded\nthird\nfourth\nagain\nlast\n"));
}

#[test]
fn ephemeral_container_is_a_stranger_to_the_host_files_that_it_adds() {
    let mut world = World::new(&[]);
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": spec});
    world.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim).ok();

    let host = world.path("host");
    fs::create_dir(&host).expect("a directory");
    for (name, mode) in [("open", 0o644), ("secret", 0o600)] {
        fs::write(host.join(name), format!("{name}\n")).expect("written");
        fs::set_permissions(host.join(name), Permissions::from_mode(mode)).expect("changed");
    }

    let mut spec = with_data(shell("umask 077; echo row >/data/rows; echo written; sleep 1000"));
    spec["hostUsers"] = false.into();
    spec["volumes"] = json!([
        {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "host", "hostPath": {"path": host}},
    ]);
    world.create("web", &spec);
    world.until("it has written", |world| world.container_log("web", "app").filter(|log| log == "written\n"));

    let containers = ["host", "data"].map(|volume| {
        let command = ["sh", "-c", "cat /v/open /v/secret /v/rows 2>/dev/null; echo end"];
        let mounts = json!([{"name": volume, "mountPath": "/v"}]);
        json!({"name": volume, "image": "busybox", "command": command, "volumeMounts": mounts})
    });
    let patch = json!({"spec": {"ephemeralContainers": containers}});
    world.send("PATCH", "/api/v1/namespaces/default/pods/web/ephemeralcontainers", &patch).ok();

    let on_host = if is_root() { "open\nend\n" } else { "open\nsecret\nend\n" };
    for (volume, expected) in [("host", on_host), ("data", "row\nend\n")] {
        let log = world.until("it ends", |world| world.container_log("web", volume).filter(|log| log.contains("end")));
        assert_eq!(log, expected, "{volume}");
    }
}

// spec: META-07
#[test]
fn pod_from_before_an_upgrade_leaves_the_files_of_others_on_its_claim() {
    let mut world = World::new(&[]);
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": spec});
    world.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim).ok();
    let host = world.path("host");
    fs::create_dir(&host).expect("a directory");
    append_row(&mut world, "old", false, Some(&host));
    let pod = world.wait_until_running("old");
    if !is_root() {
        return;
    }

    // Earlier releases gave each such pod a range, and recorded it on the pod's directory.
    world.kill();
    let dir = world.path("data/pods").join(pod["metadata"]["uid"].as_str().expect("a UID"));
    fs::create_dir_all(&dir).expect("a directory");
    chown(&dir, Some(2 * IDS_PER_POD), Some(3 * IDS_PER_POD - 1)).expect("changed");
    world.start();
    world.pod_until("old", |pod| restarts(pod) > 0 && is_ready(pod));

    let mut volumes = fs::read_dir(world.path("data/volumes")).expect("a directory").flatten();
    let rows = volumes.find_map(|entry| Some(entry.path().join("db/rows")).filter(|path| path.exists()));
    assert_eq!(owner(&rows.expect("the claim's file")), (IDS_PER_POD + 1000, IDS_PER_POD + 2000));
}
