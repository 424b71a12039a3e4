//! Logs and timelines that outlive the agent.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::world::{PODS, World, restarts, shell};

/// Creates a pod whose first instance fails with code 3, and waits until its second instance runs.
fn crash_once(world: &mut World, name: &str) -> Value {
    let mut spec = shell(
        "if [ -e /data/ran ]; then echo recovered; sleep 1000; fi; touch /data/ran; echo reading; echo overheated >&2; exit 3",
    );
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    world.create(name, &spec);
    let pod = world.pod_until(name, |pod| restarts(pod) == 1 && is_running(pod));
    world.until("the timeline is saved", |world| directory(world, &pod).join("timeline").exists().then_some(()));
    pod
}

fn is_running(pod: &Value) -> bool {
    !pod["status"]["containerStatuses"][0]["state"]["running"].is_null()
}

fn directory(world: &World, pod: &Value) -> PathBuf {
    world.data.join("pod-logs").join(pod["metadata"]["uid"].as_str().expect("a uid"))
}

/// Waits until one of a pod's log files contains the text.
fn wait_until_saved(world: &mut World, pod: &Value, text: &str) {
    world.until(text, |world| {
        let mut files = fs::read_dir(directory(world, pod)).ok()?.flatten();
        files.any(|file| fs::read_to_string(file.path()).is_ok_and(|log| log.contains(text))).then_some(())
    });
}

/// Kills and restarts the agent, and waits until the pod runs with the given restart count.
fn kill_and_resume(world: &mut World, name: &str, count: i64) {
    world.kill();
    world.start();
    world.pod_until(name, |pod| restarts(pod) == count && is_running(pod));
}

fn exit_codes(world: &World, name: &str) -> Vec<i64> {
    let timeline = world.get(&format!("{PODS}/{name}/timeline")).expect("a response").ok();
    let exits = timeline["containers"][0]["exits"].as_array().expect("exits");
    exits.iter().filter_map(|exit| exit["exitCode"].as_i64()).collect()
}

#[test]
fn crash_is_readable_after_agent_crashes() {
    let mut world = World::configured("crashLoopBackOff: {maxContainerRestartPeriod: 1s}");
    crash_once(&mut world, "web");
    let log = world.log();
    let line = log.lines().find(|line| line.contains("container failed")).unwrap_or_else(|| panic!("{log}"));
    assert!(line.contains("pod=\"web\"") && line.contains("exit code 3 (Error)"), "{line}");
    for count in 2..=3 {
        kill_and_resume(&mut world, "web", count);
        let log = world.husk_stdout(&["logs", "web", "--previous"]);
        assert!(log.starts_with("reading\noverheated\nhusk: ") && log.ends_with("with code 3 (Error)\n"), "{log}");
        assert_eq!(exit_codes(&world, "web").first(), Some(&3));
    }
}

#[test]
fn finished_pod_keeps_its_tail() {
    let mut world = World::configured("husk: {logs: {tailSize: 1Ki}}");
    let mut spec = shell("i=0; while [ $i -lt 100 ]; do echo line $i; i=$((i+1)); done; printf end");
    spec["restartPolicy"] = "Never".into();
    world.create("job", &spec);
    let pod = world.pod_until("job", |pod| pod["status"]["phase"] == "Succeeded");
    wait_until_saved(&mut world, &pod, "exit F code 0 (Completed)");
    world.kill();
    world.start();
    let log = world.container_log("job", "app").expect("a log");
    assert!(log.ends_with("line 98\nline 99\nend") && !log.contains("line 50\n"), "{log}");
}

#[test]
fn only_a_shutdown_saves_the_tail_of_a_running_pod() {
    let mut world = World::new(&[]);
    world.create("web", &shell("echo started; sleep 1000"));
    world.until("the log has output", |world| world.container_log("web", "app").filter(|log| log == "started\n"));
    assert!(!world.data.join("pod-logs").exists());
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
    world.start();
    world.pod_until("web", |pod| restarts(pod) == 1 && is_running(pod));
    assert_eq!(world.husk_stdout(&["logs", "web", "--previous"]), "started\n");
}

#[test]
fn persist_all_saves_running_containers() {
    let mut world = World::configured("husk: {logs: {persist: All, flushInterval: 1s}}");
    world.create("web", &shell("echo one; echo two; sleep 1000"));
    let pod = world.wait_until_running("web");
    wait_until_saved(&mut world, &pod, "stdout F two");
    kill_and_resume(&mut world, "web", 1);
    assert_eq!(world.husk_stdout(&["logs", "web", "--previous"]), "one\ntwo\n");
}

#[test]
fn deleted_pod_keeps_only_its_timeline() {
    let mut world = World::configured("crashLoopBackOff: {maxContainerRestartPeriod: 1s}");
    let pod = crash_once(&mut world, "web");
    world.delete("web");
    world.wait_until_gone("web");
    world.until("the logs are deleted", |world| (!directory(world, &pod).exists()).then_some(()));
    world.kill();
    world.start();
    assert_eq!(exit_codes(&world, "web").first(), Some(&3));
}

#[test]
fn previous_selects_the_last_exit_during_back_off() {
    let mut world = World::new(&[]);
    world.create("web", &shell("echo failing; exit 1"));
    world.pod_until("web", |pod| !pod["status"]["containerStatuses"][0]["lastState"]["terminated"].is_null());
    assert_eq!(world.husk_stdout(&["logs", "web", "--previous"]), "failing\n");
}

#[test]
fn unwritable_directory_leaves_logs_in_memory() {
    let mut world = World::new(&[]);
    fs::write(world.data.join("pod-logs"), "").expect("written");
    let mut spec = shell("echo failing; exit 1");
    spec["restartPolicy"] = "Never".into();
    world.create("job", &spec);
    world.pod_until("job", |pod| pod["status"]["phase"] == "Failed");
    world.until("a warning", |world| world.log().contains("cannot save container logs").then_some(()));
    assert_eq!(world.container_log("job", "app").as_deref(), Some("failing\n"));
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}
