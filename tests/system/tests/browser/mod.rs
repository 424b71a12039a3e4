//! Tests the status page in Chromium, in a network namespace from which no packet can leave.
//!
//! The steps are in `tests/browser/status_page.js`. The screenshots are written to `target/tmp/status-page`.

use std::fs;

use husk_test_support::chromium::Chromium;
use husk_test_support::namespace;
use husk_test_support::world::World;
use serde_json::json;

/// Address of the listener without authentication.
const PLAIN: &str = "127.0.0.1:8001";
/// Address of the listener that requires a token.
const SECURE: &str = "127.0.0.1:6443";

/// Starts an agent with a read-only kubeconfig and two ADC channels, of which one is missing.
fn start_agent() -> World {
    let mut world = World::without_agent(&[]);
    let (credentials, adc) = (world.path("credentials").display().to_string(), world.path("adc").display().to_string());
    let server = format!("https://{SECURE}");
    let flags =
        ["kubeconfig", "--credentials", &credentials, "--server", &server, "--user", "technician", "--role", "view"];
    fs::write(world.path("kubeconfig"), world.husk_stdout(&flags)).expect("written");
    fs::create_dir(&adc).expect("a directory");
    fs::write(world.path("adc/in_voltage0_raw"), "512\n").expect("written");
    let config = json!({"resolvConf": "", "husk": {
        "listen": PLAIN, "secureListen": SECURE, "credentialsPath": credentials,
        "devices": {
            "adc.husk.dev/level": {"device": adc, "channel": "voltage0"},
            "adc.husk.dev/pressure": {"device": "/sys/bus/iio/devices/iio:device42", "channel": "voltage0"},
        },
    }});
    world.configure(&config.to_string());
    world.start();
    world.seed_code_cache();
    world.until("the role view has its rules", |world| {
        let role = world.get("/apis/rbac.authorization.k8s.io/v1/clusterroles/view")?;
        role.body.contains("pods/log").then_some(())
    });
    world
}

#[test]
fn status_page_works_in_chromium() {
    let Some(chromium) = Chromium::find() else { return };
    if !namespace::is_isolated() {
        return;
    }
    let world = start_agent();
    let settings = json!({"plainUrl": format!("http://{PLAIN}")});
    if let Err(error) = chromium.run("status_page.js", &world.path("kubeconfig"), settings) {
        panic!("{error}\nThe agent's log:\n{}", world.log());
    }
}
