//! Damaged files in the data directory: their repair, and the condition `StateLost`.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_store::{Boot, Options, Store, Urgency};
use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

use crate::agent::ext4::Disk;
use crate::agent::static_pods::write_manifest;
use crate::agent::workload::{MAPS, assert_objects, assert_running, populate, runs};

const NODE: &str = "/api/v1/nodes/edge-7";
/// The files that are restored even if they are missing.
const ESSENTIAL: [&str; 6] =
    ["state.redb", "state.journal-0", "state.journal-1", "state.key", "images/index.json", "bundle-pods/edge.yaml"];

pub(crate) fn condition(world: &World) -> Value {
    let node = world.get(NODE).expect("a response").ok();
    let conditions = node["status"]["conditions"].as_array().expect("a list");
    conditions.iter().find(|condition| condition["type"] == "StateLost").expect("the condition").clone()
}

/// Acknowledges the current loss, and waits for the end of the condition.
pub(crate) fn acknowledge(world: &mut World) {
    let lost = condition(world);
    let annotation = lost["message"].as_str().and_then(|text| text.rsplit(' ').next()?.split_once('='));
    let (key, id) = annotation.expect("a command");
    world.until("it is annotated", |world| {
        let mut node = world.get(NODE)?.ok();
        node["metadata"]["annotations"][key] = id.into();
        (world.send("PUT", NODE, &node).code == 200).then_some(())
    });
    world.until("it is cleared", |world| (condition(world)["status"] == "False").then_some(()));
}

fn files_in(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_in(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn overwrite_first_sector(path: &Path) {
    let file = fs::File::options().write(true).open(path).expect("a file");
    let garbage: Vec<u8> = (0..file.metadata().expect("a size").len().min(4096)).map(|n| (n * 37) as u8).collect();
    file.write_all_at(&garbage, 0).expect("written");
}

/// Kills the agent just after a creation and a deletion, and checks that both outlast the damage.
fn restart_with(world: &mut World, damage: impl FnOnce()) {
    let create = || world.send("POST", MAPS, &json!({"metadata": {"generateName": "map-"}})).ok();
    let paths = [create(), create()].map(|map| format!("{MAPS}/{}", map["metadata"]["name"].as_str().expect("a name")));
    world.send("DELETE", &paths[1], &json!({})).ok();
    world.kill();
    damage();

    world.start();
    assert_eq!(paths.map(|path| world.get(&path).expect("a response").code), [200, 404]);
    assert_eq!(condition(world)["status"], "False");
    assert_objects(world);
}

// spec: NODE-04
#[test]
fn damage_to_any_file_loses_nothing() {
    let mut world = World::new(&[]);
    populate(&mut world);
    let authority = fs::read(world.data.join("authority.pem")).expect("a file");
    // Recompiling the shell would take most of the test's time.
    let is_tested = |file: &PathBuf| !file.ends_with("runs") && !file.starts_with(world.data.join("modules"));
    let files: Vec<PathBuf> = files_in(&world.data).into_iter().filter(is_tested).collect();

    for file in files.iter().filter(|file| file.metadata().is_ok_and(|file| file.len() > 0)) {
        println!("{}", file.display());
        restart_with(&mut world, || {
            if file.exists() {
                overwrite_first_sector(file);
            }
        });
        assert_running(&mut world, "edge-7");
    }
    assert_eq!(runs(&mut world), "once job last ");
    assert!(fs::read(world.data.join("authority.pem")).expect("a file") == authority);
}

#[test]
fn recovery_needs_no_block_or_inode() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    world.start();
    world.seed_code_cache();
    populate(&mut world);

    let remove = |path: &Path| fs::remove_file(path).expect("removed");
    let truncate = |path: &Path| fs::write(path, "").expect("truncated");
    for name in ESSENTIAL {
        for damage in [overwrite_first_sector, truncate, remove] {
            let file = world.data.join(name);
            restart_with(&mut world, || {
                damage(&file);
                disk.fill_blocks();
                disk.fill_inodes();
            });
            assert!(world.husk_stdout(&["get", "events"]).contains(name), "{name}: {}", world.log());
            restart_with(&mut world, || disk.free());
        }
    }
    assert_running(&mut world, "edge-7");
    assert_eq!(runs(&mut world), "once job last ");
}

#[test]
fn loss_lasts_until_it_is_acknowledged() {
    let mut world = World::new(&[]);
    // The second round shows that an old acknowledgement does not cover a new loss.
    for _ in 0..2 {
        world.kill();
        world.remove_journal();
        world.start();
        let lost = condition(&world);
        assert_eq!((&lost["status"], &lost["reason"]), (&json!("True"), &json!("StateDamaged")));
        world.kill();
        world.start();
        assert_eq!(condition(&world)["message"], lost["message"]);

        acknowledge(&mut world);
        world.kill();
        world.start();
        assert_eq!(condition(&world)["status"], "False");
    }
}

#[test]
fn unreadable_records_rerun_no_finished_pod() {
    let mut world = World::new(&[]);
    let mut manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "setup"}, "spec": shell("true")});
    manifest["spec"]["restartPolicy"] = "OnFailure".into();
    write_manifest(&world, "setup.yaml", &manifest.to_string());
    populate(&mut world);
    world.pod_until("setup-edge-7", |pod| pod["status"]["phase"] == "Succeeded");
    assert_eq!(world.terminate(), Some(0));

    let boot = Boot { id: String::new(), uptime: Duration::ZERO };
    let opened = Store::open(&world.data.join("state.redb"), Options::new(boot)).expect("it opens");
    for record in &opened.records {
        opened.store.persist(opened.now, &record.uid().0, vec![99], Urgency::Soon);
    }
    opened.store.close(opened.now).expect("written");

    for _ in 0..2 {
        world.start();
        assert_running(&mut world, "edge-7");
        for name in ["once", "setup-edge-7"] {
            assert_eq!(world.pod(name).expect("a pod")["status"]["phase"], "Failed", "{name}");
        }
        assert_eq!(condition(&world)["message"].as_str().expect("a message").matches("default/once").count(), 1);
        world.kill();
    }
    world.start();
    assert_eq!(runs(&mut world), "once job last ");
}
