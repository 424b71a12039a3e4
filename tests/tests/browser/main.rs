//! Tests the status page in Chromium, in a network namespace from which no packet can leave.
//!
//! The steps are in `tests/browser/status_page.js`. The screenshots are written to `target/tmp/status-page`, and with
//! `HUSK_UPDATE_DOCS=1` also to `docs/status-page.png`.

#[path = "../agent/client.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod client;
#[path = "../e2e/husk.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod husk;
#[path = "../network/namespace.rs"]
mod namespace;
#[path = "../agent/world.rs"]
#[expect(dead_code, reason = "this test binary uses only part of the module")]
mod world;

use std::fs;
use std::path::Path;
use std::process::Command;

use husk_prerequisites::{BROWSER, find_program};

use crate::world::World;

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
    let config = serde_json::json!({"resolvConf": "", "husk": {
        "listen": PLAIN, "secureListen": SECURE, "credentialsPath": credentials,
        "devices": {
            "adc.husk.dev/level": {"device": adc, "channel": "voltage0"},
            "adc.husk.dev/pressure": {"device": adc, "channel": "voltage1"},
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
    let programs = ["node", "playwright-core", "chromium"].map(find_program);
    let [Some(node), Some(playwright), Some(chromium)] = programs else { return BROWSER.missing() };
    if !namespace::is_isolated() {
        return;
    }
    let world = start_agent();
    // The program is a symlink into the directory of its package.
    let playwright = playwright.canonicalize().expect("a file");
    let screenshots = Path::new(env!("CARGO_TARGET_TMPDIR")).join("status-page");
    let updates_docs = std::env::var_os("HUSK_UPDATE_DOCS").is_some();
    // For the README, the test waits until the charts are filled.
    let samples = if updates_docs { "10" } else { "1" };

    let mut script = Command::new(node);
    script.arg(husk::root().join("tests/browser/status_page.js")).arg(playwright.parent().expect("a package"));
    script.arg(chromium).arg(world.path("kubeconfig")).arg(format!("http://{PLAIN}")).arg(&screenshots).arg(samples);
    let output = script.env("HOME", world.path("")).output().expect("node starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && output.stdout == b"done\n", "{stderr}\nThe agent's log:\n{}", world.log());
    if updates_docs {
        fs::copy(screenshots.join("desktop-overview.png"), husk::root().join("docs/status-page.png")).expect("copied");
    }
}
