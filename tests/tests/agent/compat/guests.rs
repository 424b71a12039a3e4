//! Guests that were compiled against the released SDK run unchanged.

use std::fs;

use husk_test_support::fixtures;
use husk_test_support::husk::ended;
use husk_test_support::world::World;
use serde_json::{Value, json};

use super::{NO_RECLAIM, wait_for_log};

/// Starts an agent that has the released guests, and a PWM channel and an ADC that are plain files.
fn start() -> World {
    let mut world = World::without_agent(&[]);
    fixtures::unpack("guests", &world.path(""));
    let files = [
        ("pwm/pwm0/duty_cycle", "0"),
        ("pwm/pwm0/period", "0"),
        ("pwm/pwm0/enable", "0"),
        ("iio/in_voltage0_raw", "2048"),
        ("iio/in_voltage_scale", "0.5"),
    ];
    for (name, content) in files {
        let file = world.path(name);
        fs::create_dir_all(file.parent().expect("a parent directory")).expect("the directory is created");
        fs::write(file, content).expect("the file is written");
    }
    let devices = json!({
        "pwm.husk.dev/fan": {"chip": world.path("pwm"), "period": "1ms"},
        "adc.husk.dev/light": {"device": world.path("iio"), "channel": "voltage0"},
    });
    world.configure(&format!("{NO_RECLAIM}husk: {{devices: {devices}}}\n"));
    world.start();
    world
}

/// Creates the pod `guest`. A finalizer keeps its status readable after deletion.
fn create(world: &World, module: &str, mut container: Value) {
    container["name"] = json!("app");
    container["image"] = json!(world.path(module));
    let metadata = json!({"name": "guest", "finalizers": ["example.com/test"]});
    let spec = json!({"restartPolicy": "Never", "containers": [container]});
    world
        .send(
            "POST",
            husk_test_support::world::PODS,
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
        )
        .ok();
}

/// Deletes the pod `guest` and returns its exit code, which is 143 if the guest did not receive the signal.
fn stop(world: &mut World) -> Value {
    world.delete("guest");
    let pod = world.pod_until("guest", |pod| ended(pod, "app").is_object());
    ended(&pod, "app")["exitCode"].clone()
}

#[test]
fn preview1_guest_handles_sigterm() {
    let mut world = start();
    create(&world, "c-hello.p1.wasm", json!({"args": ["3600000"], "env": [{"name": "NAME", "value": "v1"}]}));
    wait_for_log(&mut world, "guest", "app", "hello from C, v1\n");
    assert_eq!(stop(&mut world), 0);
}

#[test]
fn preview2_guest_serves_http_and_handles_sigterm() {
    let mut world = start();
    let probe = json!({"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 1});
    create(&world, "probe-target.wasm", json!({"args": ["--port", "8080"], "readinessProbe": probe}));
    world.wait_until_running("guest");
    wait_for_log(&mut world, "guest", "app", "/readyz is 200");
    assert_eq!(stop(&mut world), 0);
}

/// The guest imports every device function, so instantiating it checks all of their names and signatures.
fn assert_devices_work(module: &str) {
    let mut world = start();
    let limits = json!({"pwm.husk.dev/fan": "1", "adc.husk.dev/light": "1"});
    let args = ["pwm", "fan", "50", "adc", "light", "forever"];
    create(&world, module, json!({"args": args, "resources": {"limits": limits}}));
    wait_for_log(&mut world, "guest", "app", "2048 1024\n");
    let duty_cycle = fs::read_to_string(world.path("pwm/pwm0/duty_cycle")).expect("the file exists");
    let nanoseconds: u32 = duty_cycle.trim().parse().expect("a number");
    // The guest rounds the duty cycle to 16 bits.
    assert!(nanoseconds.abs_diff(500_000) < 20, "{nanoseconds}");
}

#[test]
fn preview1_guest_uses_devices() {
    assert_devices_work("device-tool.p1.wasm");
}

#[test]
fn preview2_guest_uses_devices() {
    assert_devices_work("device-tool.wasm");
}
