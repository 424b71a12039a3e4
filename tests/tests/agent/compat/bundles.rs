//! Bundles that the released version built (archives of images and pod manifests) still verify, and their native code
//! runs without being recompiled.

use std::fs;

use super::{NO_RECLAIM, fixtures, wait_for_log};
use crate::world::{SMALL_ADDRESS_SPACE, World};

fn assert_native_code_runs(bundle: &str, metering: &str, wrapper: &'static [&'static str]) {
    let mut world = World::without_agent(&[]);
    world.wrapper = wrapper;
    fixtures::unpack("bundles", &world.path(""));
    let [bundle, key, config, data] =
        [bundle, "release.pub.pem", "config.yaml", "data"].map(|name| world.path(name).display().to_string());
    let settings = format!("trustedKeys: [{key:?}], requireSignedBundles: true, metering: {metering}");
    world.configure(&format!("{NO_RECLAIM}husk: {{{settings}}}\n"));
    world.husk_stdout(&["bundle", "verify", &bundle, "--config", &config, "--data-dir", &data]);
    world.husk_stdout(&["bundle", "import", &bundle, "--config", &config, "--data-dir", &data]);

    world.start();
    world.wait_until_running("bundled-edge-7");
    wait_for_log(&mut world, "bundled-edge-7", "module", "hello from C, bundled\n");
    // An agent with a compiler falls back to the Wasm modules and caches the result. One without a compiler would fail.
    assert_eq!(
        fs::read_dir(world.data.join("modules")).expect("the code cache exists").count(),
        0,
        "the released native code was rejected; did the wasmtime version or the engine settings change?\n{}",
        world.log()
    );
}

#[test]
fn native_code_with_fuel_runs() {
    assert_native_code_runs("fuel.tar", "Fuel", &[]);
}

#[test]
fn native_code_with_epochs_runs() {
    assert_native_code_runs("epochs.tar", "Epochs", &[]);
}

#[test]
fn native_code_runs_in_a_small_address_space() {
    assert_native_code_runs("epochs.tar", "Epochs", SMALL_ADDRESS_SPACE);
}

#[test]
fn native_code_with_husk_fuel_runs_unless_deselected() {
    for (counter, compiled) in [("Husk", 0), ("Wasmtime", 1)] {
        let mut world = World::without_agent(&[]);
        fixtures::unpack("../v2/husk-fuel", &world.path(""));
        let [bundle, key, config, data] =
            ["spin.tar", "release.pub.pem", "config.yaml", "data"].map(|name| world.path(name).display().to_string());
        world.configure(&format!("{NO_RECLAIM}husk: {{trustedKeys: [{key:?}], fuelCounter: {counter}}}\n"));
        world.husk_stdout(&["bundle", "import", &bundle, "--config", &config, "--data-dir", &data]);
        world.start();
        let pod = world.pod_until("spin-edge-7", |pod| pod["status"]["phase"] == "Failed");
        assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 152);
        assert_eq!(fs::read_dir(world.data.join("modules")).expect("the code cache exists").count(), compiled);
    }
}
