//! An import reports its effect, by every route.

use std::fs;

use husk_test_support::wat::Ending;
use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

use super::{
    build, husk, listed, object, plain, serving, settings, ship, start, stored_value, template, wait_for_release,
};
use crate::agent::bundles::deliver;
use crate::agent::tokens;
use crate::agent::uploads::remote;

#[test]
fn dry_run_has_the_errors_of_an_import_and_creates_nothing() {
    let world = World::without_agent(&[]);
    let file = build(&world, "edge-1", Ending::Serves, &[plain("Pod", "web")], "");

    let output = husk(&world, &format!("bundle import {file} --dry-run")).ok();
    assert!(output.contains("Pod default/web added\ndry run: would import bundle edge"), "{output}");
    assert_eq!(husk(&world, &format!("bundle import {file} --dry-run --signed-only")).code, 2);
    assert!(!world.data.exists());
}

#[test]
fn changed_pod_with_an_explicit_uid_is_replaced_and_committed() {
    let world = start();
    let mut pod = plain("Pod", "web");
    pod["metadata"]["uid"] = "fixed".into();

    // Both bundles have the same programs.
    for argument in ["first", "second"] {
        pod["spec"]["containers"][0]["args"] = json!([argument]);
        ship(&world, "edge-1", std::slice::from_ref(&pod), "--wait --timeout 90s").ok();
        assert_eq!(super::pods(&world)[0]["spec"]["containers"][0]["args"], json!([argument]));
    }
}

#[test]
fn report_names_every_kind_and_what_stays() {
    let world = World::without_agent(&[]);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "plant"}});
    let role =
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "a: b"}});
    ship(&world, "edge-1", &[namespace, role, settings("1"), plain("Pod", "web")], "").ok();

    let output = ship(&world, "edge-2", &[settings("1"), plain("Pod", "web"), plain("DaemonSet", "set")], "").ok();
    let expected = "ClusterRole a: b removed\nConfigMap default/settings unchanged\nDaemonSet default/set added\n\
                    Namespace plant kept: it may hold data; delete it to free the space\nPod default/web replaced\n";
    assert!(output.contains(expected), "{output}");
}

#[test]
fn first_bundle_keeps_an_object_whatever_the_names() {
    let mut world = World::without_agent(&[]);
    ship(&world, "valve-1", &[settings("valve"), plain("Pod", "web")], "").ok();
    let second = ship(&world, "pump-1", &[settings("pump"), plain("Pod", "web")], "");
    assert!(
        second.err.contains("Pod default/web is not applied, because it belongs to the bundle valve"),
        "{second:?}"
    );
    assert!(second.code == 1 && second.out.ends_with("; 2 objects not applied\n"), "{second:?}");

    world.start();
    wait_for_release(&mut world, "web", "valve-1");
    assert_eq!(stored_value(&world).as_deref(), Some("valve"));
    world.event("edge-7", "BundleStuck", "of the bundle pump is stuck");

    assert!(husk(&world, "bundle rm valve").ok().contains("Pod default/web replaced: the version of the bundle pump"));
    wait_for_release(&mut world, "web", "pump-1");
    world.event("edge-7", "BundleCommitted", "of the bundle pump");
}

#[test]
fn identical_object_is_shared_until_one_bundle_changes_it() {
    let world = start();
    ship(&world, "pump-1", &[settings("1")], "--wait").ok();
    let shared = ship(&world, "valve-1", &[settings("1")], "--wait");
    assert!(!shared.err.contains("warning") && shared.ok().contains("unchanged: the bundle pump has it too"));

    let changed = ship(&world, "pump-2", &[settings("2")], "--wait");
    assert!(changed.code == 0 && changed.err.contains("the bundle valve defines it differently"), "{changed:?}");
}

#[test]
fn card_gives_up_only_what_another_bundle_updates() {
    let mut world = start();
    ship(&world, "card-1", &[plain("Pod", "station"), plain("Pod", "other"), plain("DaemonSet", "set")], "").ok();
    wait_for_release(&mut world, "station", "card-1");
    let other = world.wait_until_running("other-edge-7")["metadata"]["uid"].clone();

    let output = ship(&world, "station-2", &[plain("Pod", "station"), plain("DaemonSet", "set")], "--wait").ok();
    assert!(output.contains("Pod default/station replaced: it moves here from the bundle card"), "{output}");
    wait_for_release(&mut world, "set", "station-2");

    husk(&world, "bundle rm station").ok();
    world.wait_until_gone("station-edge-7");
    world.kill();
    world.start();
    assert_eq!(world.wait_until_running("other-edge-7")["metadata"]["uid"], other);
    assert_eq!((world.pod("station-edge-7"), &listed(&world, "card")["state"]), (None, &json!("Committed")));
}

#[test]
fn objects_of_clients_and_files_are_conflicts() {
    let mut world = start();
    let mut from_file = plain("Pod", "web");
    from_file["spec"]["containers"][0]["image"] = "pause".into();
    fs::write(world.path("manifests/web.json"), from_file.to_string()).expect("written");
    world.send("POST", "/api/v1/namespaces/default/configmaps", &settings("client")).ok();
    world.wait_until_running("web-edge-7");

    for flag in ["--dry-run", "--wait"] {
        let output = ship(&world, "edge-1", &[settings("edge"), plain("Pod", "web")], flag);
        assert_eq!(output.code, 1, "{output:?}");
        assert!(output.err.contains("it comes from web.json in staticPodPath"), "{output:?}");
        assert!(output.err.contains("annotate it with husk.dev/manifest=bundles/edge.yaml"), "{output:?}");
    }
    assert_eq!(stored_value(&world).as_deref(), Some("client"));
}

#[test]
fn blocked_rollout_is_reverted_until_it_gets_the_strategy_recreate() {
    let mut world = start();
    let mut template = template("web");
    let port = husk_test_support::ports::reserve_address().port();
    template["spec"]["containers"][0]["ports"] =
        json!([{"containerPort": 80, "hostPort": port, "hostIP": "127.0.0.1"}]);
    let mut deployment = object("Deployment", "web", template);

    ship(&world, "edge-1", std::slice::from_ref(&deployment), "").ok();
    wait_for_release(&mut world, "web", "edge-1");
    let verdict = ship(&world, "edge-2", std::slice::from_ref(&deployment), "--wait").failed();
    assert!(verdict.contains("is reverted") && verdict.contains("maxUnavailable to 1"), "{verdict}");
    assert!(husk(&world, "bundle ls").err.contains("bundles/edge.yaml is reverted in Deployment default/web"));

    deployment["spec"]["strategy"] = json!({"type": "Recreate"});
    ship(&world, "edge-3", &[deployment], "--wait").ok();
    assert!(husk(&world, "bundle ls -o wide").ok().trim_end().ends_with("Committed"));
}

#[test]
fn correction_replaces_the_broken_pod_of_a_stateful_set() {
    let world = start();
    let mut set = plain("StatefulSet", "db");
    set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 1}});
    let bad = build(&world, "edge-1", Ending::Crashes, std::slice::from_ref(&set), "");
    husk(&world, &format!("bundle import {bad}")).ok();
    husk_test_support::wait::until("the pod", || world.pod("db-0"));

    set["spec"]["template"] = template("db");
    ship(&world, "edge-2", &[set], "--wait").ok();
    assert_eq!(serving(&world, "db"), ["edge-2"]);
}

#[test]
fn job_decides_its_release() {
    let world = start();
    let job = plain("Job", "migration");

    for (release, ending, code) in [("edge-1", Ending::Completes, 0), ("edge-2", Ending::Crashes, 1)] {
        let file = build(&world, release, ending, std::slice::from_ref(&job), "");
        assert_eq!(husk(&world, &format!("bundle import {file} --wait")).code, code, "{}", world.log());
    }

    let endless = build(&world, "edge-3", Ending::Serves, &[job], "");
    assert_eq!(husk(&world, &format!("bundle import {endless} --wait --timeout 3s")).code, 124);
}

#[test]
fn bundle_with_only_images_is_committed() {
    let world = start();
    for _ in 0..2 {
        husk(&world, "bundle build --add pause -o images.tar").ok();
        assert!(husk(&world, "bundle import images.tar --wait").ok().ends_with("of the bundle images is committed\n"));
    }
}

#[test]
fn bundle_directory_reports_a_revert() {
    let mut world = start();
    let pod = plain("Pod", "web");

    for (release, ending, reason, text) in [
        ("edge-1", Ending::Serves, "BundleCommitted", "release 1.0.0 of the bundle edge is committed"),
        ("edge-2", Ending::Crashes, "BundleReverted", "is reverted: pod default/web-edge-7: container app exited"),
    ] {
        let version = format!("--version {}.0.0", &release[5..]);
        let file = build(&world, release, ending, std::slice::from_ref(&pod), &version);
        deliver(&world, &world.path(&file), &file);
        assert!(world.event("edge-7", reason, text).starts_with("release "));
        world.until("the log", |world| world.log().contains(text).then_some(()));
    }
    world.event("edge-7", "BundleTaken", "; Pod default/web replaced");
    wait_for_release(&mut world, "web", "edge-1");
}

#[test]
fn unattended_import_becomes_an_event_at_the_next_start() {
    let mut world = World::without_agent(&[]);
    let file = build(&world, "edge-1", Ending::Serves, &[plain("Pod", "web")], "");
    assert_eq!(husk(&world, &format!("bundle import {file} --unattended --signed-only")).code, 2);
    husk(&world, &format!("bundle import {file} --unattended")).ok();

    assert_eq!(husk(&world, &format!("bundle import {file} --unattended --replaces-only=")).code, 2);

    world.start();
    world.event("edge-7", "BundleRefused", "edge-1.tar: a later bundle of its name has arrived");
    world.event("edge-7", "BundleRefused", "edge-1.tar: not signed");
    world.event("edge-7", "BundleTaken", "; Pod default/web added");
}

#[test]
fn refused_bundle_is_imported_when_its_key_arrives() {
    let mut world = World::configured("husk: {requireSignedBundles: true}");
    fs::create_dir_all(world.data.join("trust.d")).expect("made");
    let trust = |world: &World, key: &str| {
        fs::copy(world.path(&format!("{key}.pub.pem")), world.data.join(format!("trust.d/{key}.pem"))).expect("copied");
    };
    let signed = |world: &World, release: &str, key: &str| {
        let file = build(world, release, Ending::Serves, &[plain("Pod", &release[..4])], "");
        husk(world, &format!("bundle sign --key {key}.pem {file}")).ok();
        file
    };
    for key in ["old", "new"] {
        husk(&world, &format!("bundle keygen {key}")).ok();
    }
    trust(&world, "old");

    for release in ["pump-1", "tank-1"] {
        let file = signed(&world, release, "new");
        deliver(&world, &world.path(&file), &file);
        world.event("edge-7", "BundleRefused", &file);
    }
    husk(&world, &format!("bundle import {}", signed(&world, "tank-2", "old"))).ok();
    let later = listed(&world, "tank")["digest"].clone();

    // The agent learns of the key and of the later bundle only after a restart.
    world.kill();
    trust(&world, "new");
    world.start();
    wait_for_release(&mut world, "pump", "pump-1");
    wait_for_release(&mut world, "tank", "tank-2");
    assert_eq!(listed(&world, "tank")["digest"], later);
}

#[test]
fn remote_commands_follow_roles_and_signatures() {
    let Some((mut world, _)) = tokens::start() else { return };
    for (name, verb) in [("courier", "post"), ("remover", "delete")] {
        let role =
            json!({"metadata": {"name": name}, "rules": [{"verbs": [verb], "nonResourceURLs": ["/husk/bundles"]}]});
        world.send("POST", "/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).ok();
    }
    let run = |world: &World, role: &str, line: &str| remote(world, role, &Vec::from_iter(line.split(' ')));

    ship(&world, "plain-1", &[settings("1")], "").ok();
    husk(&world, "bundle keygen release").ok();
    fs::create_dir_all(world.data.join("trust.d")).expect("made");
    fs::copy(world.path("release.pub.pem"), world.data.join("trust.d/release.pem")).expect("copied");
    build(&world, "edge-1", Ending::Serves, &[plain("Pod", "web")], "");
    husk(&world, "bundle sign --key release.pem edge-1.tar").ok();

    assert!(run(&world, "courier", "bundle import edge-1.tar --dry-run").ok().contains("Pod default/web added"));
    assert_eq!(listed(&world, "edge"), Value::Null);
    assert!(run(&world, "courier", "bundle import edge-1.tar --stage-only --wait").ok().ends_with("is staged\n"));
    assert!(run(&world, "courier", "bundle switch edge --wait").ok().ends_with("is committed\n"));
    assert_eq!(run(&world, "courier", "bundle ls").ok(), husk(&world, "bundle ls").ok());

    for (role, line, cause) in [
        ("admin", "bundle ls", "orbidden"),
        ("courier", "bundle rollback edge", "orbidden"),
        ("courier", "bundle switch plain", "has no trusted signature"),
        ("courier", "bundle rm edge", "orbidden"),
        ("remover", "bundle rm plain", "has no trusted signature"),
        ("remover", "bundle rm absent", "no bundle `absent`"),
    ] {
        let output = run(&world, role, line);
        assert!(output.code == 2 && output.err.contains(cause), "{role} {line}: {output:?}");
    }

    assert_eq!(run(&world, "remover", "bundle rm edge").ok(), "Pod default/web removed\nremoved edge\n");
    run(&world, "cluster-admin", "bundle rm plain").ok();
    world.wait_until_gone("web-edge-7");
    world.event("edge-7", "BundleRemoved", "removed the bundle edge; Pod default/web removed");
}

#[test]
fn only_an_edit_of_a_shipped_field_is_a_revert() {
    const WEB: &str = "/apis/apps/v1/namespaces/default/deployments/web";
    let mut world = start();
    let mut deployment = plain("Deployment", "web");
    deployment["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["shipped"]);
    deployment["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"limits": {"cpu": 0.5}});
    let edit = |world: &World, pointer: &str, value: Value| {
        let mut stored = world.get(WEB).expect("a response").ok();
        *stored.pointer_mut(pointer).expect("a field") = value;
        stored["metadata"]["resourceVersion"].take();
        world.send("PUT", WEB, &stored).ok();
    };

    ship(&world, "edge-1", std::slice::from_ref(&deployment), "--wait").ok();
    edit(&world, "/spec/template/metadata/labels", json!({"app": "web", "restarted": "yes"}));
    husk(&world, "bundle import edge-1.tar --wait").ok();

    edit(&world, "/spec/template/spec/containers/0/args", json!(["edited"]));
    world.event("edge-7", "BundleReverted", "Deployment default/web: a client has changed its template");
    world.until("the saved verdict", |world| (listed(world, "edge")["state"] == "Reverted").then_some(()));

    let next = ship(&world, "edge-1", &[deployment, settings("1")], "--wait").failed();
    assert!(next.contains("Deployment default/web: a client has changed its template"), "{next}");
}

#[test]
fn corrected_configuration_is_committed() {
    let world = World::new(&[]);
    let mut pod = plain("Pod", "web");
    pod["spec"] = shell("test $(cat /settings/value) = right && sleep 1000");
    pod["spec"]["volumes"] = json!([{"name": "settings", "configMap": {"name": "settings"}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "settings", "mountPath": "/settings"}]);

    ship(&world, "edge-1", &[pod.clone(), settings("wrong")], "--wait").failed();
    ship(&world, "edge-2", &[pod, settings("right")], "--wait").ok();
}

#[test]
fn progress_deadline_ends_the_wait_for_readiness() {
    let world = start();
    let mut deployment = plain("Deployment", "web");
    deployment["spec"]["progressDeadlineSeconds"] = 5.into();
    deployment["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 1}});

    assert!(ship(&world, "edge-1", &[deployment], "--wait --timeout 100s").failed().contains("is stuck: pod"));
}

/// Returns a template whose container prints the variable from the ConfigMap `settings`.
fn printing_variable(name: &str) -> Value {
    let mut template = template(name);
    template["spec"] = shell("echo $value; sleep 1000");
    template["spec"]["containers"][0]["envFrom"] = json!([{"configMapRef": {"name": "settings"}}]);
    template
}

#[test]
fn variables_of_other_pods_count_unless_those_run_once() {
    let mut world = start();
    ship(&world, "edge-1", &[settings("1")], "--wait").ok();

    let mut spec = printing_variable("web")["spec"].take();
    world.create("service", &spec);
    spec["restartPolicy"] = "Never".into();
    world.create("job", &spec);
    world.wait_until_running("service");
    world.wait_until_running("job");

    let stuck = ship(&world, "edge-2", &[settings("2")], "--wait").failed();
    assert!(stuck.contains("pod default/service") && !stuck.contains("default/job"), "{stuck}");

    world.delete("service");
    world.until("the new verdict", |world| (listed(world, "edge")["state"] == "Committed").then_some(()));
}
