//! `--stage-only`, `bundle switch` and `bundle rollback`.

use husk_test_support::world::World;
use serde_json::{Value, json};

use super::{husk, listed, plain, serving, ship, start, uids, wait_for_release};

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

fn claim(size: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "history"}, "spec": spec})
}

fn migration(name: &str) -> Value {
    let mut job = plain("Job", name);
    job["spec"]["template"]["spec"]["containers"][0]["image"] = "./setup.wat".into();
    job
}

fn job_count(world: &World) -> usize {
    world.get(JOBS).expect("a response").ok()["items"].as_array().map_or(0, Vec::len)
}

#[test]
fn staged_release_waits_for_its_switch_across_a_power_cut() {
    let mut world = start();
    ship(&world, "edge-1", &[plain("Pod", "web")], "--wait").ok();
    let before = uids(&world, "web");

    assert!(ship(&world, "edge-2", &[plain("Pod", "web")], "--stage-only --wait").ok().contains("is staged"));
    assert!(husk(&world, "bundle rollback edge").err.contains("only staged"));
    assert_eq!(uids(&world, "web"), before);

    world.kill();
    husk(&world, "image gc --all").ok();
    world.start();
    wait_for_release(&mut world, "web", "edge-1");

    husk(&world, "bundle switch edge --wait").ok();
    assert_eq!(serving(&world, "web"), ["edge-2"]);
}

#[test]
fn rollback_repeats_no_job_and_shrinks_no_claim() {
    let mut world = start();
    let mut pod = plain("Pod", "web");
    pod["spec"]["volumes"] = json!([{"name": "history", "persistentVolumeClaim": {"claimName": "history"}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "history", "mountPath": "/history"}]);

    ship(&world, "edge-1", &[pod.clone(), claim("2Mi"), migration("first")], "--wait").ok();
    let refusal = husk(&world, "bundle rollback edge");
    assert!(refusal.code == 2 && refusal.err.contains("no release to return to"), "{refusal:?}");
    ship(&world, "edge-2", &[pod, claim("4Mi"), migration("second")], "--wait").ok();

    // The command needs no agent.
    world.kill();
    husk(&world, "bundle rollback edge").ok();
    world.start();
    world.until("the verdict", |world| (listed(world, "edge")["state"] == "Reverted").then_some(()));
    assert_eq!((serving(&world, "web"), job_count(&world)), (vec!["edge-1".to_owned()], 0));

    for (command, release) in [("switch edge", "edge-2"), ("rollback edge", "edge-1"), ("import edge-1.tar", "edge-1")]
    {
        husk(&world, &format!("bundle {command} --wait")).ok();
        assert_eq!((serving(&world, "web"), job_count(&world)), (vec![release.to_owned()], 0), "{command}");
    }

    let claim = world.get("/api/v1/namespaces/default/persistentvolumeclaims/history").expect("a response").ok();
    assert_eq!(claim["spec"]["resources"]["requests"]["storage"], "4Mi");
}
