//! Keys, credentials and manifests that a disk loses or does not return.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use husk_test_support::ports;
use husk_test_support::world::World;

use crate::agent::ext4::{Disk, succeeds};

const MANIFEST: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: site}}\n";
/// A file whose first read fails with `EIO`, because no process maps the address 0.
const UNREADABLE: &str = "/proc/self/mem";

/// Configures remote access with credentials in the data directory, and writes the file `kubeconfig`.
fn enable_remote_access(world: &mut World) {
    let address = format!("127.0.0.1:{}", ports::reserve());
    let dir = world.data.join("credentials").display().to_string();
    let text = world.husk_stdout(&["kubeconfig", "--credentials", &dir, "--server", &format!("https://{address}")]);

    fs::write(world.path("kubeconfig"), text).expect("written");
    world.configure(&format!("husk: {{secureListen: '{address}'}}"));
}

fn has_remote_access(world: &World) -> bool {
    succeeds(world.husk(&["get", "nodes", "--kubeconfig"]).arg(world.path("kubeconfig")))
}

/// Starts the agent with its manifests in the data directory.
fn start(world: &mut World) {
    let mut agent = world.husk(&["agent", "--node-name", "edge-7"]);
    agent.arg("--data-dir").arg(&world.data).arg("--socket").arg(world.path("husk.sock"));
    agent.arg("--static-pods").arg(world.data.join("manifests")).args(&world.extra_args);

    world.launch_as(agent);
    world.wait_until_serving();
}

/// Clears the inodes of paths in the data directory, and checks the file system.
fn lose_inodes(world: &World, disk: &Disk, names: &[&str]) {
    let image = world.path("disk.img");
    disk.unmount();

    for name in names {
        assert!(succeeds(Command::new("debugfs").args(["-w", "-R", &format!("clri /{name}")]).arg(&image)));
    }
    Command::new("e2fsck").arg("-fy").arg(&image).output().expect("e2fsck starts");

    assert!(disk.mount());
    assert!(names.iter().all(|name| !world.data.join(name).exists()));
}

fn make_unreadable(path: &Path) {
    fs::rename(path, path.with_extension("away")).and_then(|()| symlink(UNREADABLE, path)).expect("replaced");
}

fn make_readable(path: &Path) {
    assert!(path.is_symlink(), "{} was overwritten", path.display());
    fs::rename(path.with_extension("away"), path).expect("put back");
}

#[test]
fn lost_files_return_but_removed_ones_do_not() {
    let mut world = World::without_agent(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    enable_remote_access(&mut world);
    fs::create_dir(world.data.join("manifests")).expect("a directory");
    fs::write(world.data.join("manifests/site.yaml"), MANIFEST).expect("written");

    let applied = |world: &World| world.get("/api/v1/namespaces/default/configmaps/site").map(|it| it.code == 200);
    start(&mut world);
    world.until("the manifest is applied", |world| applied(world)?.then_some(()));

    let files = ["credentials/tls.crt", "credentials/tls.key", "credentials/tokens", "manifests/site.yaml"];
    let contents = |world: &World| files.map(|name| fs::read(world.data.join(name)).ok());
    let before = contents(&world);

    for dirs in [&[][..], &["credentials", "manifests"]] {
        assert_eq!(world.terminate(), Some(0));
        lose_inodes(&world, &disk, &[&files[..], dirs].concat());

        start(&mut world);
        world.until("the files are back", |world| (contents(world) == before).then_some(()));
        assert!(has_remote_access(&world));
    }

    assert_eq!(world.terminate(), Some(0));
    files.iter().for_each(|name| fs::remove_file(world.data.join(name)).expect("removed"));
    start(&mut world);
    world.until("the object is pruned", |world| (!applied(world)?).then_some(()));
    assert!(contents(&world).iter().all(Option::is_none));
}

#[test]
fn unreadable_keys_are_kept_and_used_later() {
    let mut world = World::without_agent(&[]);
    enable_remote_access(&mut world);
    world.start();
    world.kill();

    let keys = ["authority.pem", "credentials/tls.key"].map(|name| world.data.join(name));
    keys.iter().for_each(|key| make_unreadable(key));
    world.start();
    assert!(!has_remote_access(&world));

    keys.iter().for_each(|key| make_readable(key));
    world.until("the agent restarts", |world| world.log().contains("have become readable").then_some(()));
    world.until("remote access", |world| has_remote_access(world).then_some(()));
}

#[test]
fn start_waits_for_an_unreadable_configuration() {
    let mut world = World::without_agent(&[]);
    world.configure("maxPods: 7");
    make_unreadable(&world.path("config.yaml"));

    world.launch();
    world.until("a second attempt", |world| (world.log().matches("cannot start yet").count() > 1).then_some(()));

    make_readable(&world.path("config.yaml"));
    world.wait_until_serving();
    assert_eq!(world.get("/api/v1/nodes/edge-7").expect("a response").ok()["status"]["capacity"]["pods"], "7");
}

#[test]
fn node_keeps_its_name_while_its_kubeconfig_is_unreadable() {
    let mut world = World::without_agent(&[]);
    fs::create_dir_all(world.data.join("cluster")).expect("a directory");
    fs::write(world.data.join("node-name"), "pump-3\n").expect("written");
    symlink(UNREADABLE, world.data.join("cluster/kubeconfig")).expect("linked");

    let mut agent = world.husk(&["agent", "--address", "127.0.0.1", "--port", &ports::reserve().to_string()]);
    agent.arg("--data-dir").arg(&world.data).arg("--socket").arg(world.path("husk.sock"));
    world.launch_as(agent);
    world.wait_until_serving();
    world.get("/api/v1/nodes/pump-3").expect("a response").ok();
}
