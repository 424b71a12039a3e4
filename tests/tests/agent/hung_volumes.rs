//! Only a volume's share of the file threads waits for it.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use husk_prerequisites::{MOUNTS, built};
use husk_test_support::peers::Process;
use husk_test_support::world::{PODS, World, is_ready, shell, sleeper};
use serde_json::{Value, json};

use crate::soak::disk::output_of;
use crate::soak::fuse::{DEVICE, WatchedShare};
use crate::soak::site::FUSE;

/// The second value must be dropped first, because the agent cannot exit while a request hangs.
fn world_with_share() -> Option<(World, WatchedShare)> {
    // SAFETY: The call takes no pointers, and affects only this thread and what it starts.
    let is_isolated = unsafe { libc::unshare(libc::CLONE_NEWNS) } == 0;

    (MOUNTS.check(is_isolated) && FUSE.check(Path::new(DEVICE).exists())).then(|| {
        output_of(Command::new("mount").args(["--make-rprivate", "/"]));
        let world = World::new(&[]);
        let watched = WatchedShare::mount(&world.path("share"));
        (world, watched)
    })
}

/// Returns a pod that has its working directory and its termination message in the volume `source`.
fn with_volume(source: &Path, script: &str) -> Value {
    let mut spec = shell(script);
    // With a quota, the engine examines each file that the pod opens.
    let limited = json!({"name": "limited", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}});
    spec["volumes"] = json!([{"name": "share", "hostPath": {"path": source}}, limited]);

    let container = &mut spec["containers"][0];
    container["volumeMounts"] = json!([{"name": "share", "mountPath": "/share"}]);
    container["workingDir"] = json!("/share");
    container["terminationMessagePath"] = json!("/share/message");
    spec
}

fn exec(script: &str) -> Value {
    json!({"exec": {"command": ["sh", "-c", script]}})
}

fn run_to_success(world: &mut World, name: &str, mut spec: Value) {
    spec["restartPolicy"] = json!("Never");
    world.create(name, &spec);

    let pod = world.pod_until(name, |pod| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")));
    assert_eq!(pod["status"]["phase"], "Succeeded", "{:?}", world.container_log(name, "app"));
}

#[test]
fn only_file_threads_use_a_volume() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let dir = world.path("share");

    let mut component =
        with_volume(&dir, "set -e; cat a /single; echo 1 >a; echo 2 >>a; touch a; chmod 600 a; ls -l; df; sleep 2");
    let container = &mut component["containers"][0];
    container["lifecycle"] = json!({"postStart": exec("cat a")});
    let single = json!({"name": "share", "mountPath": "/single", "subPath": "a"});
    container["volumeMounts"].as_array_mut().expect("a list").push(single);
    run_to_success(&mut world, "component", component);

    fs::write(world.path("module.wat"), include_str!("hung_volumes.wat")).expect("written");
    let operations = ["write /share/a one", "append /share/a two", "read /share/a", "size /share/a", "list /share"];
    for (name, image) in [("module", world.path("module.wat")), ("p3", built::guest("p3-tool.wasm"))] {
        let mut spec = with_volume(&dir, "");
        let args = operations.map(|operation| format!("file {operation}"));
        let mounts = spec["containers"][0]["volumeMounts"].take();
        spec["containers"][0] = json!({"name": "app", "image": image, "args": args, "volumeMounts": mounts});
        run_to_success(&mut world, name, spec);
    }

    assert!(world.container_log("p3", "app").expect("a log").starts_with("remote\n"));
    assert_eq!(watched.threads(), ["pod-files"]);
}

#[test]
fn hung_volume_stops_only_its_pods() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let dir = world.path("share");
    let mut probed = with_volume(&dir, "exec 3>>a; sleep 1000");
    probed["containers"][0]["lifecycle"] = json!({"preStop": exec("cat a")});
    let mut restarted = probed.clone();
    let probe = json!({"exec": {"command": ["cat", "a"]}, "periodSeconds": 1, "failureThreshold": 6});
    probed["containers"][0]["readinessProbe"] = probe.clone();
    restarted["containers"][0]["livenessProbe"] = probe;

    for (name, spec) in [("probed", &probed), ("restarted", &restarted)] {
        world.create(name, spec);
        world.pod_until(name, is_ready);
    }
    watched.share.hang();
    world.create("late", &probed);
    world.pod_until("probed", |pod| !is_ready(pod));
    world.pod_until("restarted", |pod| pod["status"]["containerStatuses"][0]["state"]["running"].is_null());

    // This pod has the same template for its root.
    let neighbour = with_volume(&world.path("healthy"), "echo 1 >a && echo 1 >/tmp/a");
    run_to_success(&mut world, "neighbour", neighbour);

    // The compiler's process must not inherit the open file.
    fs::write(world.path("new.wat"), sleeper("new")).expect("written");
    world.create("compiled", &json!({"containers": [{"name": "app", "image": world.path("new.wat")}]}));
    world.wait_until_running("compiled");
    world.event("late", "FailedMount", "does not respond");

    let names = ["probed", "restarted", "late"];
    names.iter().for_each(|name| world.delete(name));
    names.iter().for_each(|name| world.wait_until_gone(name));
    assert_eq!(watched.threads(), ["pod-files"]);
}

#[test]
fn hung_volume_delays_only_its_own_calls() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let mounts = json!([
        {"name": "share", "mountPath": "/share"},
        {"name": "share", "mountPath": "/single", "subPath": "a"},
        {"name": "limited", "mountPath": "/healthy"},
    ]);
    // The paths lead into the volume directly, from the root, from another volume, and through a mounted file.
    let paths = ["/share/a", "/tmp/link/a", "/healthy/link/a", "/single"];
    let containers = paths.iter().enumerate().map(|(index, path)| {
        let mut probe = exec(&format!("cat {path}"));
        probe["periodSeconds"] = json!(1);
        probe["failureThreshold"] = json!(6);
        let script = "ln -s /share /tmp/link; test -L /healthy/link || ln -s /share /healthy/link; sleep 1000";
        json!({
            "name": format!("app-{index}"), "image": "busybox", "command": ["sh", "-c", script],
            "volumeMounts": mounts, "readinessProbe": probe,
        })
    });
    let mut spec = with_volume(&world.path("share"), "");
    spec["containers"] = containers.collect();

    let count_ready = |pod: &Value| {
        let statuses = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
        statuses.filter(|status| status["ready"] == true).count()
    };
    world.create("pod", &spec);
    world.pod_until("pod", |pod| count_ready(pod) == paths.len());
    watched.share.hang();
    world.pod_until("pod", |pod| count_ready(pod) == 0);

    let script = "set -e; cat /etc/hosts; echo /*; echo 1 >/tmp/a; cp /tmp/a /healthy/a; cat /healthy/a >/dev/null";
    for (index, path) in paths.iter().enumerate() {
        let mut command = world.husk(&["exec", "pod", "-c", &format!("app-{index}"), "--", "sh", "-c", script]);
        let mut child = Process(command.stdout(Stdio::null()).spawn().expect("husk starts"));
        let status = world.until("the command ends", |_| child.0.try_wait().expect("a child"));
        assert!(status.success(), "{path}");
    }
}

#[test]
fn unused_volume_is_opened_only_for_an_ephemeral_container() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let healthy = world.path("healthy");
    fs::create_dir(&healthy).expect("a directory");
    fs::write(healthy.join("a"), "local\n").expect("written");

    let mut spec = shell("sleep 1000");
    spec["volumes"] = json!([
        {"name": "hung", "hostPath": {"path": world.path("share/dir")}},
        {"name": "hung-image", "image": {"reference": world.path("share/image")}},
        {"name": "healthy", "image": {"reference": healthy}},
        {"name": "absent", "hostPath": {"path": world.path("absent"), "type": "Directory"}},
    ]);
    watched.share.hang();
    world.create("web", &spec);
    let mut pod = world.wait_until_running("web");

    let script = "echo changed 2>/dev/null >/volume/a; cat /volume/a";
    pod["metadata"]["resourceVersion"].take();
    pod["spec"]["ephemeralContainers"] = Value::from_iter(["hung", "healthy", "absent"].map(|name| {
        let mounts = json!([{"name": name, "mountPath": "/volume"}]);
        json!({"name": name, "image": "busybox", "command": ["sh", "-c", script], "volumeMounts": mounts})
    }));
    world.send("PUT", &format!("{PODS}/web/ephemeralcontainers"), &pod).ok();

    world.until("the read-only image is read", |world| {
        world.container_log("web", "healthy").filter(|log| log.ends_with("local\n"))
    });
    world.event("web", "Failed", "volume `absent`: hostPath type check failed");
    assert!(is_ready(&world.pod("web").expect("it exists")));

    world.delete("web");
    world.wait_until_gone("web");
    assert_eq!(watched.threads(), ["pod-files"]);
}

#[test]
fn successive_pods_leave_a_limited_number_of_calls() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let spec = with_volume(&world.path("share"), "sleep 1000");
    watched.share.hang();

    let names = Vec::from_iter((0..16).map(|run| format!("run-{run}")));
    for name in &names {
        world.create(name, &spec);
        world.pod_until(name, |pod| pod["status"]["startTime"].is_string());
        world.delete(name);
    }
    names.iter().for_each(|name| world.wait_until_gone(name));
    world.create("next", &spec);
    world.event("next", "FailedMount", "16 file system calls of earlier pods have not returned");

    let mut unused = shell("true");
    unused["volumes"] = spec["volumes"].clone();
    run_to_success(&mut world, "unused", unused);

    // The unmount ends the calls, and uncovers an ordinary directory.
    drop(watched);
    world.wait_until_running("next");
}

#[test]
fn other_paths_of_a_hung_mount_count_towards_the_workload() {
    let Some((mut world, watched)) = world_with_share() else { return };
    let share = world.path("share");
    watched.share.hang();

    let names = Vec::from_iter((0..32).map(|run| format!("run-{run}")));
    for name in &names {
        world.create(name, &with_volume(&share.join(name), "sleep 1000"));
        world.pod_until(name, |pod| pod["status"]["startTime"].is_string());
        world.delete(name);
    }
    names.iter().for_each(|name| world.wait_until_gone(name));

    world.create("next", &with_volume(&share.join("next"), "sleep 1000"));
    world.event("next", "FailedMount", "32 file system calls of earlier pods have not returned");
    run_to_success(&mut world, "without-volumes", shell("echo state >/tmp/file"));
}
