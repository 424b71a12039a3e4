//! A pod keeps the images of its release.

use std::fs;

use husk_kubectl::{CommandOutput, Kubectl};
use husk_test_support::registry::Registry;
use husk_test_support::wat::{Ending, announcer};
use husk_test_support::world::{World, shell};
use serde_json::json;

use super::{build, husk, listed, object, plain, pods, serving, ship, start, template, wait_for_release};
use crate::agent::backups::replacement;
use crate::agent::placement::tcp_proxy;
use crate::agent::pulls::insecure;

#[test]
fn undo_runs_the_earlier_release_after_collection_and_restart() {
    let Some(program) = husk_prerequisites::kubectl::newest() else { return };
    let mut world = start();
    let objects = ["Deployment", "DaemonSet", "StatefulSet"].map(|kind| plain(kind, &kind.to_lowercase()));
    let names = ["deployment", "daemonset", "statefulset"];

    for release in ["edge-1", "edge-2"] {
        ship(&world, release, &objects, "").ok();
        for name in names {
            world.until("the rollout", |world| (serving(world, name) == [release]).then_some(()));
        }
    }
    husk(&world, "image gc --all").ok();

    let kubectl = Kubectl::new(&program, tcp_proxy(&world));
    for name in names {
        CommandOutput::from(kubectl.command(&["rollout", "undo", name, name]).output().expect("kubectl starts")).ok();
        wait_for_release(&mut world, name, "edge-1");
    }
    world.event("edge-7", "BundleReverted", "a client has changed its template");

    // The unchanged manifests are not applied again, and the import does not claim otherwise.
    world.kill();
    world.start();
    let again = husk(&world, "bundle import edge-2.tar --wait");
    assert!(again.failed().contains("a client has changed its template"));
    for name in names {
        world.until("the earlier release", |world| (serving(world, name) == ["edge-1"]).then_some(()));
    }
}

#[test]
fn images_are_released_with_their_last_revision() {
    let mut world = start();
    let count = |world: &World| husk(world, "image ls").ok().lines().count() - 1;
    let mut deployment = plain("Deployment", "web");
    deployment["spec"]["revisionHistoryLimit"] = 1.into();
    deployment["spec"]["minReadySeconds"] = 0.into();

    for release in ["edge-1", "edge-2", "edge-3"] {
        ship(&world, release, std::slice::from_ref(&deployment), "--wait").ok();
    }
    for remaining in [2, 0] {
        world.until("the collection", |world| {
            husk(world, "image gc --all").ok();
            (count(world) == remaining).then_some(())
        });
        husk(&world, "bundle rm edge");
    }
    assert!(!fs::read_to_string(world.data.join("images/index.json")).expect("read").contains("bindings"));
}

#[test]
fn backup_keeps_a_reverted_release_on_its_old_code() {
    let mut old = start();
    ship(&old, "web-1", &[plain("Deployment", "web")], "--wait").ok();
    let bad = build(&old, "web-2", Ending::Crashes, &[plain("Deployment", "web")], "");
    assert!(husk(&old, &format!("bundle import {bad} --wait")).failed().contains("is reverted: pod default/web-"));

    husk(&old, "backup backup.tar.gz").ok();
    old.kill();
    let mut new = replacement(&old.path("backup.tar.gz").to_string_lossy());
    new.until("the verdict", |world| (listed(world, "web")["state"] == "Reverted").then_some(()));
    wait_for_release(&mut new, "web", "web-1");
}

#[test]
fn tag_returns_to_the_remaining_bundle() {
    let mut world = start();
    ship(&world, "pump-1", &[plain("Pod", "pump")], "").ok();
    let output = ship(&world, "valve-1", &[plain("Pod", "valve")], "");
    assert!(output.err.contains("sensor:1.0: the bundle pump has another image of this name"), "{output:?}");

    let run = |world: &mut World, name: &str, release: &str| {
        world.send("POST", husk_test_support::world::PODS, &plain("Pod", name)).ok();
        wait_for_release(world, name, release);
    };
    run(&mut world, "first", "valve-1");
    husk(&world, "bundle rm valve").ok();
    run(&mut world, "second", "pump-1");
}

#[test]
fn image_volume_keeps_its_files() {
    let mut world = World::new(&[]);
    for release in ["pump-1", "valve-1"] {
        fs::create_dir_all(world.path("maps")).expect("made");
        fs::write(world.path("maps/name"), release).expect("written");
        fs::write(world.path("maps/main.wat"), announcer(release, Ending::Completes)).expect("written");

        let mut template = template(release);
        template["spec"] = shell("cat /maps/name; echo; sleep 1000");
        template["spec"]["volumes"] = json!([{"name": "maps", "image": {"reference": "maps:1"}}]);
        template["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "maps", "mountPath": "/maps"}]);
        let file = build(&world, release, Ending::Serves, &[object("Pod", release, template)], "--image maps=maps");
        husk(&world, &format!("bundle import {file}")).ok();
        wait_for_release(&mut world, release, release);
    }

    world.kill();
    world.start();
    wait_for_release(&mut world, "pump-1", "pump-1");
}

#[test]
fn always_asks_the_registry_and_falls_back_to_the_shipped_image() {
    let Some(registry) = Registry::start() else { return };
    let mut world = World::configured(&insecure(&[&registry.host], "nodeName: edge-7"));
    let name = registry.name("sensor:1.0");
    let pulling = |app: &str| {
        let mut template = template(app);
        template["spec"]["containers"][0] = json!({"name": "app", "image": name, "imagePullPolicy": "Always"});
        object("Pod", app, template)
    };

    ship(&world, "pump-1", &[pulling("pump")], "").ok();
    ship(&world, "valve-1", &[pulling("valve")], "").ok();
    world.kill();
    world.start();
    wait_for_release(&mut world, "pump", "pump-1");

    build(&world, "pushed-1", Ending::Serves, &[pulling("any")], "");
    for line in ["keygen key", "sign --key key.pem pushed-1.tar", "push --insecure pushed-1.tar"] {
        husk(&world, &format!("bundle {line}")).ok();
    }
    world.kill();
    world.start();
    wait_for_release(&mut world, "pump", "pushed-1");
}

#[test]
fn lost_image_is_not_replaced_by_a_later_one() {
    let mut world = start();
    ship(&world, "edge-1", &[plain("Pod", "web")], "").ok();
    wait_for_release(&mut world, "web", "edge-1");

    let mut copy = plain("Pod", "copy");
    copy["metadata"]["annotations"]["husk.dev/config.images"] = format!("sha256:{}", "0".repeat(64)).into();
    world.send("POST", husk_test_support::world::PODS, &copy).ok();
    world.event("copy", "Failed", "no longer has the image that this pod was shipped with");
    assert_eq!(serving(&world, "copy"), [""; 0]);
}

#[test]
fn stopping_static_pod_is_terminating() {
    let mut world = start();
    let mut pod = plain("Pod", "web");
    pod["spec"]["terminationGracePeriodSeconds"] = 600.into();
    pod["spec"]["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 600}}});
    ship(&world, "edge-1", &[pod], "").ok();
    let uid = world.wait_until_running("web-edge-7")["metadata"]["uid"].clone();

    ship(&world, "edge-2", &[plain("Pod", "web")], "").ok();
    let stopping = world.pod_until("web-edge-7", |pod| pod["metadata"]["deletionTimestamp"].is_string());
    assert_eq!(stopping["metadata"]["uid"], uid, "the mirror stays until its pod has ended");
    world.until("the cause", |world| {
        listed(world, "edge")["causes"].to_string().contains("being replaced").then_some(())
    });

    world.kill();
    world.start();
    wait_for_release(&mut world, "web", "edge-2");
    assert_eq!(pods(&world).len(), 1);
}

#[test]
fn graceful_stops_never_excuse_a_crashing_release() {
    let mut world = start();
    let flush = json!({"preStop": {"sleep": {"seconds": 2}}});
    let mut pod = plain("Pod", "web");
    pod["spec"]["initContainers"] =
        json!([{"name": "buffer", "image": "buffer:1.0", "restartPolicy": "Always", "lifecycle": flush}]);

    ship(&world, "edge-1", std::slice::from_ref(&pod), "--wait").ok();
    let bad = build(&world, "edge-2", Ending::Crashes, &[pod], "");
    let verdict = husk(&world, &format!("bundle import {bad} --wait --timeout 3m")).failed();
    assert!(verdict.contains("is reverted: pod default/web-edge-7: container app exited"), "{verdict}");

    // The trial of a release that is excused is repeated once its predecessor has worked for 10 s.
    assert_eq!(world.terminate(), Some(0));
    world.start();
    wait_for_release(&mut world, "web", "edge-1");
    let uid = world.wait_until_running("web-edge-7")["metadata"]["uid"].clone();
    std::thread::sleep(std::time::Duration::from_secs(13));

    let restored = world.pod("web-edge-7").expect("the restored pod");
    assert!(restored["metadata"]["uid"] == uid && restored["metadata"]["deletionTimestamp"].is_null(), "{restored}");
}

#[test]
fn pod_returns_after_a_power_cut_during_its_removal() {
    let mut world = start();
    let mut pod = plain("Pod", "web");
    pod["spec"]["terminationGracePeriodSeconds"] = 600.into();
    pod["spec"]["containers"][0]["lifecycle"] = json!({"preStop": {"sleep": {"seconds": 600}}});
    ship(&world, "edge-1", &[pod], "").ok();
    wait_for_release(&mut world, "web", "edge-1");

    husk(&world, "bundle rm edge").ok();
    world.pod_until("web-edge-7", |pod| pod["metadata"]["deletionTimestamp"].is_string());
    world.kill();
    husk(&world, "bundle import edge-1.tar").ok();
    world.start();
    wait_for_release(&mut world, "web", "edge-1");
}
