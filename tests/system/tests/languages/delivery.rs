//! Each template for a single node builds and runs unchanged. Those for Linux also reach an agent in a signed bundle.

use std::fs;

use husk_test_support::husk::{command, run, share_code_cache, start};
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::{PODS, World, is_ready};
use serde_json::Value;

use crate::languages::project::{self, NAME, succeed};

/// The observation that shows that a program runs. Its broker and its device do not exist.
#[derive(Clone, Copy)]
enum Evidence {
    Ready,
    /// A container and a part of its log.
    Log(&'static str, &'static str),
}

fn assert_delivered(template: &str, evidence: Evidence) {
    let input = project::build(template);
    if !is_isolated() {
        return;
    }

    let mut world = World::without_agent(&[]);
    let directory = world.path(".");
    let husk = |arguments: &[&str]| succeed(command().current_dir(&directory).args(arguments));
    let path = |name: &str| directory.join(name).display().to_string();

    husk(&["bundle", "keygen", "release"]);
    fs::write(path("resolv.conf"), "nameserver 127.0.0.1\n").expect("written");
    world.configure(&format!(
        "resolvConf: {}\nhusk: {{trustedKeys: [{}]}}",
        path("resolv.conf"),
        path("release.pub.pem")
    ));
    husk(&["check", &input.to_string_lossy(), "config.yaml"]);

    fs::create_dir_all(world.data.join("bundles")).expect("created");
    share_code_cache(&world.data);
    let mut local = start(&input, &["--config", &path("config.yaml"), "--cache-dir", &path("data/modules")]);
    local.wait_for(|object| match evidence {
        Evidence::Ready => is_ready(object),
        Evidence::Log(container, text) => object["container"] == container && object["text"].to_string().contains(text),
    });
    local.interrupt();
    local.finish();

    husk(&["bundle", "build", &input.to_string_lossy(), "-o", "data/bundles/app.tar"]);
    husk(&["bundle", "sign", "--key", "release.pem", "data/bundles/app.tar"]);
    world.start();
    world.event("edge-7", "BundleTaken", "signed by key");

    world.until("the program runs", |world| {
        let pod: Value = world.get(PODS)?.ok()["items"].get(0)?.clone();
        let is_running = match evidence {
            Evidence::Ready => is_ready(&pod),
            Evidence::Log(container, text) => {
                world.container_log(pod["metadata"]["name"].as_str()?, container)?.contains(text)
            }
        };
        is_running.then_some(())
    });
}

#[test]
fn hello() {
    assert_delivered("hello", Evidence::Log(NAME, "Hello from"));
}

#[test]
fn service() {
    assert_delivered("service", Evidence::Ready);
}

#[test]
fn gateway() {
    assert_delivered("gateway", Evidence::Log("modbus", "broker: connected"));
}

#[test]
fn rust_mqtt() {
    assert_delivered("rust-mqtt", Evidence::Log(NAME, "broker.example.com"));
}

#[test]
fn python_mqtt() {
    assert_delivered("python-mqtt", Evidence::Log(NAME, ".example.com"));
}

#[test]
fn microcontroller_templates_run_on_linux() {
    for template in ["mcu-rust", "mcu-c"] {
        let ended = run(&project::build(template), &[]);
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        assert!(ended.log(NAME).concat().contains("reading 3: 21.5 C"), "{template}");
    }
}
