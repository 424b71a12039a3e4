//! Serial adapters that appear late, or are unplugged while a pod holds them. Each is a pseudo-terminal behind a symlink.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use husk_test_support::world::{World, restarts, sleeper};
use serde_json::{Value, json};

use crate::agent::devices::terminal;
use crate::agent::static_pods::write_manifest;

const BUS: &str = "serial.husk.dev/bus";

/// A guest that opens its port once, responds to any input with `bus` and ignores errors.
const RESPONDER: &str = r#"(module
  (import "husk:devices" "open" (func $open (param i32 i32 i32) (result i32)))
  (import "husk:devices" "serial_read" (func $read (param i32 i32 i32 i64) (result i32)))
  (import "husk:devices" "serial_write" (func $write (param i32 i32 i32) (result i32)))
  (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "bus")
  (func (export "_start") (local $port i32)
    (local.set $port (call $open (i32.const 6) (i32.const 0) (i32.const 3)))
    (loop $again
      (if (i32.gt_s (call $read (local.get $port) (i32.const 8) (i32.const 64) (i64.const 600000)) (i32.const 0))
        (then (drop (call $write (local.get $port) (i32.const 0) (i32.const 3)))))
      (br_if $again (i32.eqz (call $wait (i64.const 50)))))))"#;

/// An adapter, which is unplugged when this value is dropped.
struct Adapter {
    peer: File,
    port: PathBuf,
    link: PathBuf,
}

impl Adapter {
    /// Plugs in an adapter under a name in the test's directory.
    fn plug(world: &World, name: &str) -> Self {
        let (peer, port) = terminal();
        let link = world.path(name);
        symlink(&port, &link).expect("a symlink");
        Self { peer, port, link }
    }

    /// Plugs in an adapter that is listed in the directory `class`, in the way that `/sys/class/tty` lists one.
    fn plug_usb(world: &World, usb_port: &str, serial: &str, interface: u8) -> Self {
        let device = world.path("usb1").join(usb_port);
        let function = device.join(format!("{usb_port}:1.{interface}"));
        let tty = function.join("ttyUSB0/tty/ttyUSB0");
        fs::create_dir_all(&tty).expect("a directory");
        fs::write(function.join("bInterfaceNumber"), format!("{interface:02x}\n")).expect("written");
        for (name, value) in [("serial", serial), ("idVendor", "10c4"), ("idProduct", "ea70")] {
            fs::write(device.join(name), format!("{value}\n")).expect("written");
        }

        let (peer, port) = terminal();
        let link = world.path(&format!("class/pts!{}", port.file_name().expect("a number").display()));
        symlink(tty, &link).expect("a symlink");
        Self { peer, port, link }
    }

    /// Sends requests until the guest responds.
    fn wait_for_response(&mut self, world: &mut World) {
        // SAFETY: the descriptor is open, and this command takes an integer.
        assert_eq!(unsafe { libc::fcntl(self.peer.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) }, 0);
        let mut received = Vec::new();
        world.until("a response", |_| {
            // Both calls fail while the port is closed.
            let _ = self.peer.write(b"?");
            let _ = self.peer.read_to_end(&mut received);
            String::from_utf8_lossy(&received).contains("bus").then_some(())
        });
    }
}

impl Drop for Adapter {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.link);
    }
}

/// Returns the manifest of a pod that runs a guest and claims a port.
fn manifest(world: &World, name: &str, guest: &str, resource: &str) -> Value {
    let image = world.path(&format!("{name}.wat"));
    fs::write(&image, guest).expect("written");
    let container = json!({"name": "app", "image": image, "resources": {"limits": {resource: 1}}});
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

/// Starts an agent with an adapter, and the static pod `meter` that claims it.
fn start_meter(guest: &str) -> (World, Adapter) {
    let mut world = World::without_agent(&[]);
    let adapter = Adapter::plug(&world, "tty");
    world.configure(&json!({"husk": {"devices": {BUS: {"path": adapter.link}}}}).to_string());
    write_manifest(&world, "meter.json", &manifest(&world, "meter", guest, BUS).to_string());
    world.start();
    world.wait_until_running("meter-edge-7");
    (world, adapter)
}

/// Returns the pseudo-terminals that the agent has open.
fn open_ports(world: &World) -> Vec<PathBuf> {
    let descriptors = fs::read_dir(format!("/proc/{}/fd", world.pid())).expect("a process").flatten();
    descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()).filter(|to| to.starts_with("/dev/pts")).collect()
}

// spec: RES-14
#[test]
fn pods_wait_for_late_adapter_after_any_start() {
    let sources = ["static", "bundled", "applied"];
    let pods = ["static-edge-7", "bundled-edge-7", "applied"];
    let resource = |name| format!("serial.husk.dev/{name}");
    let mut world = World::without_agent(&[]);
    let devices = Value::from_iter(sources.map(|name| (resource(name), json!({"path": world.path(name)}))));
    world.configure(&json!({"shutdownGracePeriod": "20s", "husk": {"devices": devices}}).to_string());
    world.start();

    let [file, mut bundled, applied] = sources.map(|name| manifest(&world, name, &sleeper("idle"), &resource(name)));
    write_manifest(&world, "static.json", &file.to_string());
    world.create("applied", &applied["spec"]);
    bundled["spec"]["containers"][0]["image"] = "meter".into();
    fs::write(world.path("pod.json"), bundled.to_string()).expect("written");
    let mut build = world.husk(&["bundle", "build", "pod.json", "--image", "meter=bundled.wat", "-o", "pods.tar"]);
    assert!(build.current_dir(world.path(".")).status().expect("husk starts").success());
    fs::create_dir_all(world.data.join("bundles")).expect("a directory");
    fs::rename(world.path("pods.tar"), world.data.join("bundles/pods.tar")).expect("moved");

    let wait_until_blocked = |world: &mut World| {
        for name in pods {
            world.pod_until(name, |pod| {
                let status = pod["status"].to_string();
                status.contains("Insufficient serial") || status.contains("CreateContainerError")
            });
        }
    };
    let stops: [fn(&mut World); 2] = [World::kill, |world| assert_eq!(world.terminate(), Some(0))];
    // The agent stops while the pods are waiting, and then while they are running.
    for stop in stops {
        wait_until_blocked(&mut world);
        stop(&mut world);
        world.start();
    }
    for stop in stops.map(Some).into_iter().chain([None]) {
        wait_until_blocked(&mut world);
        let adapters = sources.map(|name| Adapter::plug(&world, name));
        for name in pods {
            world.wait_until_running(name);
        }

        if let Some(stop) = stop {
            stop(&mut world);
            drop(adapters);
            world.start();
        }
    }
}

// spec: RES-14
#[test]
fn optional_adapter_delays_no_start() {
    let mut world = World::without_agent(&[]);
    world.configure(&json!({"husk": {"devices": {BUS: {"path": world.path("tty")}}}}).to_string());
    let write = |world: &World, name: &str| {
        let mut pod = manifest(world, name, RESPONDER, BUS);
        pod["metadata"]["annotations"] = json!({"husk.dev/optional-peripherals": "true"});
        write_manifest(world, "meter.json", &pod.to_string());
    };

    write(&world, "old");
    world.start();
    world.wait_until_running("old-edge-7");
    world.event("edge-7", "DeviceUnavailable", BUS);

    world.kill();
    world.start();
    world.pod_until("old-edge-7", |pod| {
        restarts(pod) == 1 && pod["status"]["containerStatuses"][0]["state"]["running"].is_object()
    });

    write(&world, "new");
    world.wait_until_running("new-edge-7");
    Adapter::plug(&world, "tty").wait_for_response(&mut world);
}

// spec: RES-14
#[test]
fn handle_works_again_after_each_replug() {
    let (mut world, mut adapter) = start_meter(RESPONDER);
    for _ in 0..3 {
        adapter.wait_for_response(&mut world);
        drop(adapter);
        adapter = Adapter::plug(&world, "tty");
    }
    adapter.wait_for_response(&mut world);

    // Even an interruption between two checks is reported.
    world.event("edge-7", "DeviceUnavailable", BUS);
    world.event("edge-7", "DeviceAvailable", BUS);
    assert_eq!(restarts(&world.wait_until_running("meter-edge-7")), 0);
}

// spec: RES-14
#[test]
fn port_of_idle_guest_is_closed_and_reopened() {
    let (mut world, adapter) = start_meter(&sleeper("idle"));
    assert_eq!(open_ports(&world), [adapter.port.as_path()]);

    drop(adapter);
    world.event("edge-7", "DeviceUnavailable", "No such file");
    assert!(open_ports(&world).is_empty());

    let adapter = Adapter::plug(&world, "tty");
    world.event("edge-7", "DeviceAvailable", BUS);
    assert_eq!(open_ports(&world), [adapter.port.as_path()]);
}

// spec: RES-14
#[test]
fn usb_selector_follows_its_adapter() {
    const SCRIPT: &str = "ip link set lo up && mount --bind \"$CLASS\" /sys/class/tty && exec \"$0\" \"$@\"";
    let Some(mut world) = World::isolated(husk_test_support::world::LOOPBACK_ONLY) else { return };
    world.wrapper = &["unshare", "--map-root-user", "--net", "--mount", "sh", "-c", SCRIPT];
    world.environment.push(("CLASS", world.path("class")));
    fs::create_dir(world.path("class")).expect("a directory");
    world.configure(
        "husk:
  devices:
    serial.husk.dev/bus: {path: usb:serial=A1}
    serial.husk.dev/second: {path: usb:port=1-2.4/interface=1}
    serial.husk.dev/both: {path: usb:id=10C4:EA70/serial=B2}",
    );
    let dual = [0, 1].map(|interface| Adapter::plug_usb(&world, "1-2.4", "B2", interface));
    world.start();
    world.event("edge-7", "DeviceUnavailable", "found: usb:serial=B2/port=1-2.4/id=10c4:ea70/interface=");
    world.event("edge-7", "DeviceUnavailable", "serial=B2: several USB adapters match");

    world.create("idle", &manifest(&world, "idle", &sleeper("idle"), "serial.husk.dev/second")["spec"]);
    world.wait_until_running("idle");
    assert_eq!(open_ports(&world), [dual[1].port.as_path()]);

    world.create("meter", &manifest(&world, "meter", RESPONDER, BUS)["spec"]);
    for port in ["1-1", "1-3"] {
        Adapter::plug_usb(&world, port, "A1", 0).wait_for_response(&mut world);
    }
}

#[test]
fn invalid_usb_selector_fails_startup() {
    for selector in ["usb:", "usb:A1", "usb:serial=", "usb:port=2", "usb:id=0403", "usb:serial=A/serial=B"] {
        let mut world = World::without_agent(&[]);
        world.configure(&json!({"husk": {"devices": {BUS: {"path": selector}}}}).to_string());
        assert_ne!(world.run_to_exit(), Some(0));
        assert!(world.log().contains("is invalid or repeated in a USB selector"), "{selector}: {}", world.log());
    }
}
