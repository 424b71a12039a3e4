//! Trials of applied workloads, and the same annotation in a bundle.

use std::fs;

use husk_test_support::husk::command;
use husk_test_support::world::{World, sleeper};
use serde_json::{Value, json};

use super::{
    SECRETS, TRAP, bad_images, crash, ends, local_pods, map, mistakes, poller, reading, runs, secret, state, waits,
    without_trial, workload,
};

fn start() -> World {
    let mut world = World::without_agent(&[]);
    let images = bad_images(&world.path(""));
    world.configure(&json!({"husk": {"images": images}}).to_string());
    world.start();
    world
}

fn apply(world: &World, object: &Value) {
    let path = world.path("applied.json");
    fs::write(&path, object.to_string()).expect("written");
    world.husk_stdout(&["apply", "-f", &path.to_string_lossy()]);
}

fn cut_power(world: &mut World) {
    world.kill();
    world.start();
}

#[test]
fn bad_releases_are_reverted() {
    let mut world = start();
    apply(&world, &secret("pass"));
    let mut all = mistakes();
    apply(
        &world,
        &json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 9}),
    );
    // Admission rejects this pod.
    all.push(("priority", json!({"priorityClassName": "high", "priority": 1})));

    for (name, _) in &all {
        apply(&world, &workload("DaemonSet", name, "1", &json!({})));
    }
    for (name, mistake) in &all {
        runs(&mut world, name, "1", "True");
        apply(&world, &workload("DaemonSet", name, "2", mistake));
    }

    for _ in 0..2 {
        for &(name, _) in &all {
            // A standalone node runs a pod whose account or RuntimeClass does not exist.
            let (release, state) = if matches!(name, "account" | "class") { ("2", "True") } else { ("1", "Reverted") };
            runs(&mut world, name, release, state);
        }
        cut_power(&mut world);
    }
}

#[test]
fn each_kind_survives_two_bad_releases_and_an_undo() {
    const KINDS: [(&str, &str); 3] = [("DaemonSet", "a"), ("Deployment", "b"), ("StatefulSet", "c")];
    let mut world = start();
    let release = |world: &World, release: &str, changes: &Value| {
        KINDS.iter().for_each(|(kind, name)| apply(world, &workload(kind, name, release, changes)));
    };
    let all_run =
        |world: &mut World, release: &str, state: &str| KINDS.map(|(_, name)| runs(world, name, release, state));

    apply(&world, &secret("pass"));
    release(&world, "1", &reading("pass", "pause"));
    all_run(&mut world, "1", "True");

    world.send("PUT", &format!("{SECRETS}/broker"), &secret("password")).ok();
    // The running pods do not notice the renamed key, so it is committed, and the restored pods must drop it.
    runs(&mut world, "b", "1", "OnTrial");
    all_run(&mut world, "1", "True");
    release(&world, "2", &reading("password", "trap"));
    let restored = all_run(&mut world, "1", "Reverted");
    for (kind, name) in KINDS {
        world.until("a status without updated pods", |world| {
            let path = format!("/apis/apps/v1/namespaces/default/{}s/{name}", kind.to_lowercase());
            let status = world.get(&path)?.ok()["status"].take();
            (status["updatedReplicas"] != 1 && status["updatedNumberScheduled"] != 1).then_some(())
        });
    }

    release(&world, "3", &crash());
    KINDS.iter().zip(&restored).for_each(|((_, name), pod)| ends(&mut world, name, pod));
    cut_power(&mut world);
    all_run(&mut world, "1", "Reverted");

    world.send("PUT", &format!("{SECRETS}/broker"), &secret("pass")).ok();
    release(&world, "1", &reading("pass", "pause"));
    all_run(&mut world, "1", "True");
}

#[test]
fn first_trial_reverts_and_a_late_secret_repeats_it() {
    let mut world = start();
    apply(&world, &without_trial(workload("DaemonSet", "app", "1", &json!({}))));
    runs(&mut world, "app", "1", "");

    let changes = json!({"container": {"envFrom": [{"secretRef": {"name": "broker"}}]}});
    apply(&world, &workload("DaemonSet", "app", "2", &changes));
    let restored = runs(&mut world, "app", "1", "Reverted");
    assert!(restored["metadata"]["annotations"]["husk.dev/restored"].to_string().contains("broker"), "{restored}");

    apply(&world, &secret("pass"));
    runs(&mut world, "app", "2", "True");
}

#[test]
fn edits_and_outages_are_judged_by_the_guests_work() {
    super::play_edits_and_outages(&mut start(), &apply, &|_, _| None);
}

/// Applies a workload of any kind with the template of a DaemonSet.
fn release(world: &World, kind: &str, name: &str, daemon_set: &Value) {
    let mut object = workload(kind, name, "", &json!({}));
    let template = &mut object["spec"]["template"];
    template["spec"] = daemon_set["spec"]["template"]["spec"].clone();
    template["metadata"]["annotations"] = daemon_set["spec"]["template"]["metadata"]["annotations"].clone();
    apply(world, &object);
}

#[test]
fn each_kind_returns_from_a_comparison_and_keeps_a_working_password() {
    const KINDS: [(&str, &str); 3] = [("DaemonSet", "a"), ("Deployment", "b"), ("StatefulSet", "c")];
    let mut world = start();
    world.seed_code_cache();
    let site = world.path("site");
    fs::create_dir(&site).expect("created");

    // A second container works while the site accepts its password.
    let script = r#"while :; do
        if [ "$PASS" = "$(cat /site/password)" ]; then echo "husk.dev/duties: broker=ok"
        else echo "husk.dev/duties: broker=rejected"; fi
        sleep 1
    done"#;
    let bridge = json!({
        "name": "bridge", "image": "busybox", "command": ["sh", "-c", script], "envFrom": [{"secretRef": {"name": "login"}}],
        "volumeMounts": [{"name": "site", "mountPath": "/site"}],
    });
    let change = |world: &World, number: &str, unit: &str, password: &str| {
        fs::write(site.join("password"), password).expect("written");
        apply(
            world,
            &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"PASS": password}}),
        );
        apply(world, &map(unit));

        let mut set = poller(&site, number);
        set["spec"]["template"]["spec"]["containers"].as_array_mut().expect("a list").push(bridge.clone());
        KINDS.iter().for_each(|(kind, name)| release(world, kind, name, &set));
    };

    fs::write(site.join("unit"), "1").expect("written");
    change(&world, "1", "1", "first");
    KINDS.iter().for_each(|(_, name)| drop(runs(&mut world, name, "1", "True")));

    fs::write(site.join("unit"), "off").expect("written");
    change(&world, "2", "1", "second");
    KINDS.iter().for_each(|(_, name)| drop(waits(&mut world, name, "2")));
    cut_power(&mut world);
    fs::write(site.join("unit"), "1").expect("written");
    KINDS.iter().for_each(|(_, name)| drop(runs(&mut world, name, "2", "True")));

    // The map is wrong, and the earlier password is retired.
    change(&world, "3", "7", "third");
    for (_, name) in KINDS {
        let pod = runs(&mut world, name, "2", "Reverted");
        let pod = pod["metadata"]["name"].as_str().expect("a name");
        for (container, line) in [("app", "1/1"), ("bridge", "broker=ok")] {
            world.until(line, |world| world.container_log(pod, container).filter(|log| log.contains(line)));
        }
    }
}

#[test]
fn changing_annotation_does_not_prolong_a_trial() {
    let mut world = start();
    world.seed_code_cache();
    let site = world.path("site");
    fs::create_dir(&site).expect("created");
    fs::write(site.join("unit"), "1").expect("written");
    apply(&world, &map("1"));
    apply(&world, &poller(&site, "1"));
    runs(&mut world, "app", "1", "True");

    let mut wrong = map("2");
    let mut number = 0;
    let mut apply_again = |world: &World| {
        number += 1;
        wrong["metadata"]["annotations"] = json!({"applied": number.to_string()});
        apply(world, &wrong);
        local_pods(world, "app").into_iter().find(|pod| state(pod) == "Reverted")
    };
    let restored = world.until("the revert", |world| apply_again(world));

    // The trial of another workload shows that the node has seen the last one.
    apply_again(&world);
    apply(&world, &workload("DaemonSet", "other", "1", &json!({})));
    runs(&mut world, "other", "1", "True");
    assert_eq!(runs(&mut world, "app", "1", "Reverted")["metadata"]["uid"], restored["metadata"]["uid"]);
}

#[test]
fn pod_starts_with_its_pruned_secret() {
    let mut world = start();
    apply(&world, &secret("pass"));
    apply(&world, &workload("DaemonSet", "app", "1", &reading("pass", "pause")));
    let first = runs(&mut world, "app", "1", "True");

    world.husk_stdout(&["delete", "secret", "broker"]);
    super::restarts_unchanged(&mut world, &first, &|world| world, cut_power);
}

#[test]
fn old_pod_runs_until_its_successor_is_prepared() {
    const KINDS: [(&str, &str); 3] = [("DaemonSet", "a"), ("Deployment", "b"), ("StatefulSet", "c")];
    let mut world = start();
    let release = |world: &World, release: &str, changes: &Value| {
        let mut all = KINDS.map(|(kind, name)| workload(kind, name, release, changes));
        all[1]["spec"]["strategy"] = json!({"type": "Recreate"});
        all.iter().for_each(|object| apply(world, object));
    };
    let uids = |world: &mut World, release: &str, state: &str| {
        KINDS.map(|(_, name)| runs(world, name, release, state)["metadata"]["uid"].take())
    };

    release(&world, "1", &json!({}));
    let first = uids(&mut world, "1", "True");
    release(&world, "2", &reading("pass", "pause"));
    assert_eq!(uids(&mut world, "1", "Reverted"), first);

    // `rollout undo` needs both revisions.
    let sets = world.get("/apis/apps/v1/replicasets").expect("a response").ok();
    assert_eq!(sets["items"].as_array().map(Vec::len), Some(2));
    release(&world, "1", &json!({}));
    assert_eq!(uids(&mut world, "1", "True"), first);

    release(&world, "3", &reading("pass", "pause"));
    uids(&mut world, "1", "Reverted");
    cut_power(&mut world);
    assert_eq!(uids(&mut world, "1", "Reverted"), first);
    apply(&world, &secret("pass"));
    uids(&mut world, "3", "True");

    // A workload that is scaled down has no successor to wait for.
    for (kind, name) in &KINDS {
        let pod = runs(&mut world, name, "3", "True");
        let mut none = workload(kind, name, "4", &reading("typo", "pause"));
        match *kind {
            "DaemonSet" => none["spec"]["template"]["spec"]["nodeSelector"] = json!({"site": "other"}),
            _ => none["spec"]["replicas"] = 0.into(),
        }
        apply(&world, &none);
        ends(&mut world, name, &pod);
    }
}

#[test]
fn rollback_does_not_start_the_rejected_version() {
    let mut world = start();
    apply(&world, &secret("pass"));
    apply(&world, &workload("Deployment", "app", "1", &reading("pass", "pause")));
    runs(&mut world, "app", "1", "True");

    world.send("PUT", &format!("{SECRETS}/broker"), &secret("password")).ok();
    let mut bad = workload("Deployment", "app", "2", &reading("password", "trap"));
    bad["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}});
    apply(&world, &bad);
    let restored = runs(&mut world, "app", "1", "Reverted");

    // The trial of another workload shows that the node has seen the Secret.
    world.send("PUT", &format!("{SECRETS}/broker"), &secret("pass")).ok();
    apply(&world, &workload("DaemonSet", "other", "1", &json!({})));
    runs(&mut world, "other", "1", "OnTrial");
    assert_eq!(runs(&mut world, "app", "1", "Reverted")["metadata"]["uid"], restored["metadata"]["uid"]);

    // Helm waits for the ready pods of the newest set.
    let sets = world.get("/apis/apps/v1/replicasets").expect("a response").ok();
    assert!(sets["items"].as_array().expect("a list").iter().all(|set| set["status"]["readyReplicas"] != 1), "{sets}");
}

/// Imports a bundle with a Secret, a static pod and a DaemonSet. Each release has its own key, and the same tag.
fn import(world: &World, release: &str, module: &str) {
    let changes = reading(release, "registry.invalid/app:1");
    let mut pod = workload("DaemonSet", "pod", release, &changes)["spec"]["template"].take();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["name"] = "pod".into();

    let text =
        format!("---\n{}\n---\n{pod}\n---\n{}\n", secret(release), workload("DaemonSet", "set", release, &changes));
    fs::write(world.path("app.yaml"), text).expect("written");
    fs::write(world.path("app.wat"), module).expect("written");
    husk(world, &format!("bundle build app.yaml --name edge --image registry.invalid/app:1=app.wat -o {release}.tar"));
    husk(world, &format!("bundle import {release}.tar --data-dir {}", world.data.display()));
}

fn husk(world: &World, line: &str) {
    let output = command().current_dir(world.path("")).args(line.split(' ')).output().expect("husk starts");
    assert!(output.status.success(), "{line}: {output:?}");
}

#[test]
fn bundle_returns_to_its_image_after_garbage_collection() {
    const NAMES: [&str; 2] = ["pod", "set"];
    let image = |pod: &Value| pod["status"]["containerStatuses"][0]["imageID"].as_str().expect("an ID").to_owned();
    let mut world = start();
    import(&world, "1", &sleeper("1"));
    let good = NAMES.map(|name| runs(&mut world, name, "1", "True"));

    import(&world, "2", TRAP);
    NAMES.iter().zip(&good).for_each(|(name, pod)| ends(&mut world, name, pod));
    for _ in 0..2 {
        world.kill();
        husk(&world, &format!("image gc --all --data-dir {}", world.data.display()));
        world.start();
        assert_eq!(NAMES.map(|name| image(&runs(&mut world, name, "1", "Reverted"))), good.each_ref().map(image));
    }

    world.until("the warnings of `bundle ls`", |world| {
        let output = command().args(["bundle", "ls", "--data-dir"]).arg(&world.data).output().ok()?;
        String::from_utf8_lossy(&output.stderr).contains("is reverted").then_some(())
    });

    import(&world, "3", &sleeper("3"));
    NAMES.iter().for_each(|name| drop(runs(&mut world, name, "3", "True")));

    // The node keeps one release before the current one.
    import(&world, "4", &sleeper("4"));
    let last = NAMES.map(|name| runs(&mut world, name, "4", "True"));
    world.until("the release of the old image", |world| {
        let retained = fs::read_to_string(world.data.join("images/retained")).ok()?;
        retained.lines().all(|digest| !image(&good[0]).ends_with(digest)).then_some(())
    });

    husk(&world, &format!("bundle rm edge --data-dir {}", world.data.display()));
    NAMES.iter().zip(&last).for_each(|(name, pod)| ends(&mut world, name, pod));
}
