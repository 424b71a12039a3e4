//! Released bundles (archives of images and pod manifests) still verify and run. Those of releases 1 and 2 have
//! code for another engine, so the agent compiles their modules unless they have been migrated.

use std::fs::{self, File};

use husk_engine::is_release_1_code;
use husk_test_support::fixtures;
use husk_test_support::world::{SMALL_ADDRESS_SPACE, World};

use super::{NO_RECLAIM, wait_for_log};

/// Whether a bundle gets code for this engine before its import.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    Released,
    Migrated,
}

/// Imports a bundle of a fixture under a policy that requires its signature, and starts the agent.
fn start(world: &mut World, fixture: &str, bundle: &str, form: Form, settings: &str) {
    fixtures::unpack(fixture, &world.path(""));
    let [bundle, key, own, config, data] =
        [bundle, "release.pub.pem", "own", "config.yaml", "data"].map(|name| world.path(name).display().to_string());
    let keys = match form {
        Form::Released => key,
        Form::Migrated => {
            world.husk_stdout(&["bundle", "keygen", &own]);
            world.husk_stdout(&["bundle", "sign", "--key", &format!("{own}.pem"), &bundle]);
            world.husk_stdout(&["bundle", "migrate", "--key", &format!("{own}.pem"), &bundle]);
            format!("{own}.pub.pem")
        }
    };

    world
        .configure(&format!("{NO_RECLAIM}husk: {{trustedKeys: [{keys:?}], requireSignedBundles: true, {settings}}}\n"));
    world.husk_stdout(&["bundle", "verify", &bundle, "--config", &config, "--data-dir", &data]);
    world.husk_stdout(&["bundle", "import", &bundle, "--config", &config, "--data-dir", &data]);
    world.start();
}

/// Returns, for each module that the agent has compiled, whether its code has the conventions of release 1.
fn compiled(world: &World) -> Vec<bool> {
    let files = fs::read_dir(world.data.join("modules")).expect("the code cache exists").flatten();
    files.map(|file| File::open(file.path()).and_then(is_release_1_code).expect("readable")).collect()
}

fn run_release_1(bundle: &str, metering: &str, form: Form, wrapper: &'static [&'static str]) -> World {
    let mut world = World::without_agent(&[]);
    world.wrapper = wrapper;
    start(&mut world, "bundles", bundle, form, &format!("metering: {metering}"));

    world.wait_until_running("bundled-edge-7");
    wait_for_log(&mut world, "bundled-edge-7", "module", "hello from C, bundled\n");
    world
}

#[test]
fn bundles_of_release_1_are_compiled_with_its_conventions() {
    for (bundle, metering) in [("fuel.tar", "Fuel"), ("epochs.tar", "Epochs")] {
        assert_eq!(compiled(&run_release_1(bundle, metering, Form::Released, &[])), [true, true], "{bundle}");
    }
}

#[test]
fn migrated_bundle_runs_without_compilation() {
    let world = run_release_1("fuel.tar", "Fuel", Form::Migrated, &[]);
    assert_eq!(compiled(&world), [false; 0], "{}", world.log());

    let blobs = fs::read_dir(world.data.join("images/blobs/sha256")).expect("a store").flatten();
    let blobs = blobs.map(|blob| fs::read(blob.path()).expect("a blob"));
    let code: Vec<Vec<u8>> = blobs.filter(|blob| blob.starts_with(b"\x7fELF")).collect();
    assert_eq!(code.len(), 4, "two modules have code for two engines");
    assert!(code.iter().all(|code| is_release_1_code(&code[..]).expect("readable")));
}

#[test]
fn native_code_runs_in_a_small_address_space() {
    let world = run_release_1("epochs.tar", "Epochs", Form::Migrated, SMALL_ADDRESS_SPACE);
    assert_eq!(compiled(&world), [false; 0], "{}", world.log());
}

#[test]
fn bundle_with_husk_fuel_runs() {
    for (form, counter, expected) in
        [(Form::Released, "Husk", &[false][..]), (Form::Migrated, "Husk", &[]), (Form::Migrated, "Wasmtime", &[false])]
    {
        let mut world = World::without_agent(&[]);
        start(&mut world, "../v2/husk-fuel", "spin.tar", form, &format!("fuelCounter: {counter}"));

        let pod = world.pod_until("spin-edge-7", |pod| pod["status"]["phase"] == "Failed");
        assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 152);
        assert_eq!(compiled(&world), expected);
    }
}

#[test]
fn bundle_of_release_3_runs_without_compilation() {
    assert_runs_without_compilation("../v3/bundle");
}

#[test]
fn bundle_of_release_4_runs_without_compilation() {
    assert_runs_without_compilation("../v4/bundle");
}

#[test]
fn bundle_of_release_5_runs_without_compilation() {
    assert_runs_without_compilation("../v5/bundle");
}

#[test]
fn bundle_of_release_6_runs_without_compilation() {
    assert_runs_without_compilation("../v6/bundle");
}

fn assert_runs_without_compilation(fixture: &str) {
    let mut world = World::without_agent(&[]);
    start(&mut world, fixture, "exit.tar", Form::Released, "");

    let pod = world.pod_until("exit-edge-7", |pod| pod["status"]["phase"] == "Failed");
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
    assert_eq!(compiled(&world), [false; 0], "the release has the current engine");
}
