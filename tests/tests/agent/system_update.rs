//! `husk update` and `--kubeconfig` against an agent without slots. The tests in `boards` install real updates.

use std::fs;

use husk_images::open_update;
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::Certificates;
use husk_test_support::ports;
use husk_test_support::world::World;

/// Runs a client command that must exit with 1, and returns its standard error.
fn failure(world: &World, arguments: &[&str]) -> String {
    let output = world.husk(arguments).current_dir(world.path("")).output().expect("husk starts");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn machine_without_slots_refuses_updates() {
    let world = World::new(&[]);
    for action in [&["status"][..], &["switch"], &["rollback"], &["cancel"], &["install", "http://127.0.0.1/a.huskup"]]
    {
        let error = failure(&world, &[&["update"][..], action].concat());
        assert!(error.contains("not a board with A/B slots"), "{error}");
    }
}

#[test]
fn bad_file_is_refused_before_upload() {
    let world = World::without_agent(&[]);
    fs::write(world.path("text"), "some text").expect("written");
    fs::write(world.path("short"), "HUSKUP1\n").expect("written");
    for (name, expected) in [
        ("text", "not a Husk update file"),
        ("/dev/zero", "not a Husk update file"),
        ("short", "truncated"),
        ("gone", "cannot read"),
    ] {
        let error = failure(&world, &["update", "install", name]);
        assert!(error.starts_with(&format!("error: {name}: ")) && error.contains(expected), "{error}");
    }
}

#[test]
fn client_connects_with_kubeconfig() {
    if !is_isolated() {
        return;
    }
    let mut world = World::without_agent(&[]);
    let [own, other] = ["own", "other"].map(|name| {
        let credentials = world.path(name).display().to_string();
        let text =
            world.husk_stdout(&["kubeconfig", "--credentials", &credentials, "--server", "https://127.0.0.1:6443"]);
        let kubeconfig = format!("{credentials}.kubeconfig");
        fs::write(&kubeconfig, text).expect("written");
        kubeconfig
    });
    let credentials = world.path("own");
    world.configure(&format!("husk: {{secureListen: '127.0.0.1:6443', credentialsPath: {}}}", credentials.display()));
    world.start();
    let nodes = world.husk_stdout(&["get", "nodes", "--socket", "/nonexistent", "--kubeconfig", &own]);
    assert!(nodes.contains("Ready"), "{nodes}");
    let error = failure(&world, &["get", "nodes", "--kubeconfig", &other]);
    assert!(error.contains("cannot connect to the agent at https://127.0.0.1:6443"), "{error}");
}

#[test]
fn download_trusts_ca_files() {
    if !is_isolated() {
        return;
    }

    let directory = tempfile::tempdir().expect("a directory");
    let address = format!("127.0.0.1:{}", ports::reserve());
    let certificates = Certificates::new("127.0.0.1");
    certificates.write(directory.path());
    certificates.serve(&address);

    let url = format!("https://{address}/update.husk");
    let mut uplink = husk_images::RegistryAccess::default().uplink;
    let error = open_update(&url, 0, &uplink).expect_err("an unknown CA");
    assert!(error.to_string().contains("caFiles"), "{error}");
    uplink.roots = ["missing.pem", "ca.pem"].map(|name| directory.path().join(name)).into();
    open_update(&url, 0, &uplink).expect("trusted");
}
