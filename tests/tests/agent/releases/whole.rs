//! A release is checked, started, judged and undone as a whole.

use std::fs;

use husk_test_support::wat::Ending;
use husk_test_support::world::World;
use serde_json::{Value, json};

use super::{
    CONFIG, build, husk, listed, plain, pods, scripted, serving, settings, ship, start, stored_value, uids,
    wait_for_release,
};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn start_with_shell() -> World {
    let mut world = World::without_agent(&[]);
    world.seed_code_cache();
    world.configure(CONFIG);
    world.start();
    world
}

fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}})
}

fn from_settings(spec: &mut Value, key: &str) {
    let source = json!({"configMapKeyRef": {"name": "settings", "key": key}});
    spec["containers"][0]["env"] = json!([{"name": "value", "valueFrom": source}]);
}

/// Returns a workload that prints its setting, and fails on the value `bad`.
fn reader(kind: &str, name: &str, key: &str) -> Value {
    scripted(kind, name, "echo $value; test $value != bad && sleep 1000", |spec| from_settings(spec, key))
}

#[test]
fn return_restores_removed_and_renamed_objects() {
    let mut world = start();
    let old = [plain("Pod", "web"), plain("DaemonSet", "set"), service("old"), settings("1")];
    husk(&world, &format!("bundle import {} --wait", build(&world, "edge-1", Ending::Serves, &old, "--version 1.7.3")))
        .ok();

    let new = [plain("Deployment", "renamed"), service("new"), settings("2")];
    let file = build(&world, "edge-2", Ending::Crashes, &new, "--version 2.0.0");
    let verdict = husk(&world, &format!("bundle import {file} --wait")).failed();
    assert!(
        verdict.contains("is reverted: pod default/renamed-") && verdict.contains("release 1.7.3 runs"),
        "{verdict}"
    );

    for _ in 0..2 {
        wait_for_release(&mut world, "web", "edge-1");
        wait_for_release(&mut world, "set", "edge-1");
        world.until("the end of the new pod", |world| uids(world, "renamed").is_empty().then_some(()));

        let code = |name: &str| world.get(&format!("{SERVICES}/{name}")).expect("a response").code;
        assert_eq!((code("old"), code("new"), stored_value(&world).as_deref()), (200, 404, Some("1")));

        let row = husk(&world, "bundle ls -o wide").out;
        assert!(row.split_whitespace().rev().take(3).eq(["Reverted", "1.7.3", "2.0.0"]), "{row}");

        world.kill();
        husk(&world, "image gc --all").ok();
        world.start();
    }

    let series = r#"husk_bundle_release{bundle="edge",version="2.0.0",state="Reverted",running="1.7.3"} 1"#;
    world.until("the metric", |world| world.get("/metrics")?.body.contains(series).then_some(()));
    assert_eq!(world.get("/ui/status").expect("a response").ok()["releases"][0]["running"], "1.7.3");
}

#[test]
fn first_release_returns_to_the_pod_of_the_card() {
    let mut world = start();
    ship(&world, "card-1", &[plain("Pod", "station")], "--wait").ok();

    let file = build(&world, "station-2", Ending::Crashes, &[plain("Pod", "station")], "");
    let verdict = husk(&world, &format!("bundle import {file} --wait")).failed();
    assert!(verdict.contains("is reverted") && verdict.contains("release card runs"), "{verdict}");
    assert_eq!(serving(&world, "station"), ["card-1"]);

    let log = world.until("the failed pod's log", |world| {
        Some(husk(world, "logs -p station-edge-7").out).filter(|log| !log.is_empty())
    });
    assert!(log.starts_with("station-2\n"), "{log}");

    world.kill();
    world.start();
    wait_for_release(&mut world, "station", "card-1");
}

#[test]
fn changed_data_replaces_only_the_pods_that_use_it() {
    let world = start_with_shell();
    let mounting = |name: &str, key: &str| {
        scripted("Pod", name, "cat /file; echo; sleep 1000", |spec| {
            spec["volumes"] = json!([{"name": "settings", "configMap": {"name": "settings"}}]);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "settings", "mountPath": "/file", "subPath": key}]);
        })
    };
    let release = |value: &str| {
        let mut settings = settings(value);
        settings["data"]["other"] = "constant".into();
        let changing = [
            reader("Deployment", "variable", "value"),
            reader("StatefulSet", "set", "value"),
            mounting("file", "value"),
        ];
        [&changing[..], &[settings, reader("DaemonSet", "steady", "other"), mounting("calm", "other")]].concat()
    };

    ship(&world, "edge-1", &release("1"), "--wait").ok();
    let before = ["steady", "calm"].map(|app| uids(&world, app));

    for (name, value) in [("edge-2", "2"), ("edge-3", "1")] {
        ship(&world, name, &release(value), "--wait").ok();
        assert_eq!(["variable", "set", "file"].map(|app| serving(&world, app)), [[value]; 3]);
        assert_eq!(["steady", "calm"].map(|app| uids(&world, app)), before);
    }
}

#[test]
fn verdict_covers_the_pods_of_another_bundle() {
    let mut world = start_with_shell();
    ship(&world, "site-1", &[settings("1")], "--wait").ok();
    ship(&world, "app-1", &[reader("Pod", "app", "value")], "--wait").ok();

    let verdict = ship(&world, "site-2", &[settings("bad")], "--wait").failed();
    assert!(verdict.contains("is reverted: pod default/app-edge-7"), "{verdict}");
    wait_for_release(&mut world, "app", "1");
    assert_eq!(listed(&world, "app")["state"], "Committed");

    let verdict = ship(&world, "site-3", &[service("other")], "--wait").failed();
    assert!(verdict.contains("is stuck: Pod default/app: it needs the ConfigMap settings"), "{verdict}");
}

#[test]
fn duty_in_another_bundle_reverts_a_release_that_has_pods_of_its_own() {
    let mut world = start_with_shell();
    let mut own = plain("Pod", "own");
    own["metadata"]["annotations"]["husk.dev/trial-deadline"] = "15s".into();
    let app = scripted("Pod", "app", "echo husk.dev/duties: meter=$value; sleep 1000", |it| from_settings(it, "value"));

    ship(&world, "site-1", &[settings("ok"), own.clone()], "--wait").ok();
    ship(&world, "app-1", &[app], "--wait").ok();

    let verdict = ship(&world, "site-2", &[settings("refused"), own], "--wait").failed();
    assert!(verdict.contains("is reverted: pod default/app-edge-7"), "{verdict}");
    wait_for_release(&mut world, "app", "husk.dev/duties: meter=ok");
}

#[test]
fn release_that_cannot_start_stops_nothing() {
    let mut world = start();
    let old = [plain("Pod", "web"), plain("Deployment", "api")];
    ship(&world, "edge-1", &old, "--wait").ok();
    let before = ["web", "api"].map(|app| uids(&world, app));
    ship(&world, "edge-2", &old, "--dry-run").ok();

    for (index, pointer, field, value, cause) in [
        (0, "/spec/containers/0", "resources", json!({"limits": {"gpio.husk.dev/compresor": 1}}), "has no device"),
        (0, "/spec/containers/0", "resources", json!({"requests": {"memory": "64Ti"}}), "request more memory"),
        (
            0,
            "/spec",
            "volumes",
            json!([{"name": "a", "persistentVolumeClaim": {"claimName": "typo"}}]),
            "typo does not",
        ),
        (1, "/spec/template/spec", "nodeSelector", json!({"site": "typo"}), "no longer matches this node"),
        (1, "/spec/selector", "matchExpressions", json!([{"key": "app", "operator": "Exists"}]), "immutable"),
        (0, "/spec/containers/0", "envFrom", json!([{"configMapRef": {"name": "settings"}}]), "needs the ConfigMap"),
    ] {
        let mut release = old.clone();
        release[index].pointer_mut(pointer).expect("a parent")[field] = value;

        let rehearsal = ship(&world, "edge-2", &release, "--dry-run");
        assert!(rehearsal.out.contains("it would not start") && rehearsal.out.contains(cause), "{}", rehearsal.out);
        rehearsal.failed();

        let verdict = ship(&world, "edge-2", &release, "--wait").failed();
        assert!(verdict.contains("is stuck") && verdict.contains(cause), "{verdict}");
        assert_eq!(["web", "api"].map(|app| uids(&world, app)), before);
    }

    world.kill();
    world.start();
    wait_for_release(&mut world, "web", "edge-1");

    world.send("POST", CONFIG_MAPS, &settings("late")).ok();
    wait_for_release(&mut world, "web", "edge-2");
}

#[test]
fn failing_duty_of_an_unchanged_pod_reverts_and_keeps_a_working_password() {
    let mut world = start_with_shell();
    let site = world.path("site");
    fs::create_dir(&site).expect("created");

    let watching = |name: &str, test: &str| {
        let script =
            format!("while :; do {test} && state=ok || state=failed; echo husk.dev/duties: work=$state; sleep 1; done");
        let mut pod = scripted("Pod", name, &script, |spec| {
            spec["volumes"] = json!([{"name": "site", "hostPath": {"path": site}}]);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "site", "mountPath": "/site"}]);
        });
        pod["metadata"]["annotations"]["husk.dev/trial-deadline"] = "15s".into();
        pod
    };
    let release = |protocol: &str, password: &str| {
        fs::write(site.join("password"), password).expect("written");
        let mut bridge = watching("bridge", "test $PASS = $(cat /site/password)");
        bridge["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "login"}}]);
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"PASS": password}});

        let server = watching("server", &format!("echo {protocol} >/site/protocol"));
        [secret, bridge, server, watching("client", "grep -q v1 /site/protocol")]
    };

    ship(&world, "edge-1", &release("v1", "first"), "--wait").ok();
    let verdict = ship(&world, "edge-2", &release("v2", "second"), "--wait").failed();
    assert!(verdict.contains("is reverted: pod default/client-edge-7"), "{verdict}");

    for pod in ["client-edge-7", "bridge-edge-7"] {
        world.until("the work", |world| world.container_log(pod, "app").filter(|log| log.ends_with("work=ok\n")));
    }
}

#[test]
fn failing_cron_job_is_reverted() {
    let world = start();
    let release = |name: &str, ending| {
        let mut cron_job = plain("CronJob", "report");
        cron_job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["annotations"]["husk.dev/trial"] = "8s".into();
        cron_job["spec"]["schedule"] = "@every 2s".into();
        cron_job["spec"]["suspend"] = false.into();
        cron_job["spec"]["jobTemplate"]["spec"]["backoffLimit"] = 0.into();
        husk(&world, &format!("bundle import {} --wait", build(&world, name, ending, &[cron_job], "")))
    };

    release("edge-1", Ending::Completes).ok();
    assert!(release("edge-2", Ending::Crashes).failed().contains("is reverted: CronJob default/report: its run"));
}

#[test]
fn edited_file_is_a_release_unless_it_opts_out() {
    let mut world = start_with_shell();
    let write = |world: &World, value: &str, annotation: (&str, &str)| {
        let mut pod = reader("Pod", "app", "value");
        pod["metadata"]["annotations"][annotation.0] = annotation.1.into();
        fs::write(world.path("manifests/app.yaml"), format!("---\n{}\n---\n{pod}\n", settings(value)))
            .expect("written");
    };
    let crashes = |world: &mut World| {
        let has_restarted = |pod: &Value| pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(4);
        world.pod_until("app-edge-7", has_restarted);
    };

    write(&world, "1", ("husk.dev/trial", "3s"));
    wait_for_release(&mut world, "app", "1");
    write(&world, "bad", ("husk.dev/trial", "3s"));
    world.event("edge-7", "ManifestReverted", "of the file app.yaml is reverted: pod default/app-edge-7");
    assert_eq!(serving(&world, "app"), ["1"]);

    write(&world, "bad", ("husk.dev/trial", "false"));
    crashes(&mut world);
    write(&world, "2", ("husk.dev/trial", "3s"));
    world.event("edge-7", "ManifestCommitted", "of the file app.yaml is committed");

    write(&world, "bad", ("husk.dev/data-format", "2"));
    crashes(&mut world);
    write(&world, "2", ("husk.dev/trial", "3s"));
    world.event("edge-7", "ManifestStuck", "has been converted to format 2");
}

/// Husk 0.6.0 has reverted the workloads of files and bundles one by one, as a node still does for those of clients.
#[test]
fn workload_that_its_own_trial_has_reverted_keeps_its_version() {
    let mut world = start_with_shell();
    let release = |version: &str, ending: &str| {
        let mut set = scripted("DaemonSet", "app", &format!("echo {version}; {ending}"), |_| {});
        set["metadata"]["annotations"] = json!({"husk.dev/manifest": "app.json"});
        set.to_string()
    };
    let has_condition = |world: &mut World, text: &str| {
        world.until(text, |world| {
            pods(world).iter().any(|pod| pod["status"]["conditions"].to_string().contains(text)).then_some(())
        });
    };

    for (manifest, condition) in [
        (release("1", "sleep 1000"), r#""status":"True","type":"husk.dev/Committed""#),
        (release("2", "exit 1"), "Reverted"),
    ] {
        fs::write(world.path("applied.json"), manifest).expect("written");
        husk(&world, "apply -f applied.json").ok();
        has_condition(&mut world, condition);
    }

    world.kill();
    fs::write(world.path("manifests/app.json"), release("2", "exit 1")).expect("written");
    world.start();
    world.until("the file's turn", |world| world.log().contains("applied DaemonSet default/app").then_some(()));
    wait_for_release(&mut world, "app", "1");

    fs::write(world.path("manifests/app.json"), release("3", "exit 1")).expect("written");
    world.event("edge-7", "ManifestReverted", "of the file app.json is reverted");
    wait_for_release(&mut world, "app", "1");

    fs::write(world.path("manifests/app.json"), release("4", "sleep 1000")).expect("written");
    world.event("edge-7", "ManifestCommitted", "of the file app.json is committed");
    assert_eq!(serving(&world, "app"), ["4"]);
}
