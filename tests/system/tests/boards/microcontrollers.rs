//! A board as the gateway of two microcontrollers, in a real cluster: a Cortex-M7 on Ethernet, and an RV32 behind a
//! serial-to-TCP bridge.

use std::fs;
use std::net::TcpListener;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use husk_prerequisites::built;
use husk_test_support::husk::root;
use serde_json::{Value, json};

use crate::boards::api::{PODS, app};
use crate::boards::board::{until, until_within};
use crate::boards::cluster::CONFIG;
use crate::boards::lan::{Peer, ROUTER};
use crate::boards::site::{self, ADDRESS, Site, is_ready};
use crate::boards::workstation::{Workstation, stdout_of};

const NAMES: [&str; 2] = ["arm", "riscv"];
/// Time in which all must be back, including the boot of the gateway and the back-off of its pods.
const RECOVERY: Duration = Duration::from_secs(600);
/// Temperature of the simulated sensor after a reset. It falls with each reading, until it stays at 0.
const START_CELSIUS: i32 = 20;

/// An emulated microcontroller.
struct Chip {
    dir: PathBuf,
    command: Vec<String>,
    line: TcpListener,
    id: String,
    emulator: Option<Child>,
}

impl Chip {
    /// Flashes a type of board with the workstation's keys, and powers it on.
    fn flash(workstation: &Workstation, kind: &str, options: &[&str]) -> Self {
        let built = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("boards").join(kind);
        let description = fs::read(built.join("machine.json")).expect("`cargo xtask test --shard gateway` builds it");
        let mut description: Value = serde_json::from_slice(&description).expect("a description");

        let flash = format!("{kind}/flash.bin");
        workstation.write(&flash, "");
        let firmware = built.join("firmware.bin").display().to_string();
        let image = ["board", "image", "--board", kind, "--firmware", &firmware, "-o", &flash];
        let keys = ["--key", "key.pub.pem", "--gateway-key", "gateway.pub.pem"];
        let printed = workstation.husk(&[&image[..], &keys, options].concat());

        let mut chip = Self {
            dir: workstation.path(kind),
            command: serde_json::from_value(description["emulator"]["command"].take()).expect("a command"),
            line: TcpListener::bind((ROUTER, 0)).expect("a port"),
            id: printed.split_whitespace().last().expect("an ID").to_owned(),
            emulator: None,
        };
        // QEMU's own network must differ from the site's, to which it routes.
        chip.command
            .extend(options.first().map(|_| ["-nic".into(), "user,net=10.9.0.0/24".into()]).into_iter().flatten());
        chip.power_cycle();
        chip
    }

    fn cut(&mut self) {
        if let Some(mut emulator) = self.emulator.take() {
            let _ = emulator.kill().and_then(|()| emulator.wait());
        }
    }

    fn power_cycle(&mut self) {
        self.cut();
        let mut qemu = Command::new(&self.command[0]);
        qemu.args(&self.command[1..]).args(["-icount", "shift=4"]).current_dir(&self.dir);
        qemu.args(["-chardev", "socket,id=line,fd=0,server=on,wait=off,nodelay=on", "-serial", "chardev:line"]);
        self.emulator =
            Some(qemu.stdin(OwnedFd::from(self.line.try_clone().expect("a socket"))).spawn().expect("QEMU"));
    }
}

impl Drop for Chip {
    fn drop(&mut self) {
        self.cut();
    }
}

/// Signs the guests, and puts their images on the gateway.
fn add_images(workstation: &Workstation) {
    let mut args = vec!["--add".to_owned(), "mqtt-bridge".to_owned()];
    args.push(format!("--image=mqtt-bridge={}", built::guest("mqtt-bridge.wasm").display()));

    for (guest, image) in [("thermometer", "thermometer:1"), ("thermometer", "thermometer:2"), ("mcu-actor", "actor:1")]
    {
        let file = format!("{guest}.wasm");
        let module = built::guest(&file).display().to_string();
        workstation.husk(&["board", "sign", &module, "--key", "key.pem", "-o", &file]);
        args.extend([format!("--add={image}"), format!("--image={image}={file}")]);
    }
    workstation.image_bundle("data/bundles/images.tar", "key.pem", &Vec::from_iter(args.iter().map(String::as_str)));
}

/// Returns the example of `mqtt-bridge`, for the site's broker and without TLS.
fn bridge() -> String {
    let example = include_str!("../../../../examples/gateway/mqtt-bridge.yaml");
    let plain = example.replace("mqtts://broker.example.com:8883", &format!("mqtt://{ROUTER}"));
    let placed = "runtimeClassName: husk-offline\n      volumes:";
    let plain = plain.replace("annotations:", "#").replace("- {name: tls,", "#").replace("volumes:", placed);
    plain.replace("persistentVolumeClaim: {claimName: mqtt-bridge}", "emptyDir: {}")
}

/// Returns the pods with this label that are not being deleted, if there is one on each chip and both are ready.
fn ready_pods(site: &Site, label: &str) -> Option<[Value; 2]> {
    let mut pods = site.plane.get(&format!("{PODS}?labelSelector=app={label}"))["items"].as_array()?.clone();
    pods.sort_by_key(|pod| pod["spec"]["nodeName"].to_string());

    let pods: [Value; 2] = pods.try_into().ok()?;
    let is_placed = pods.iter().zip(NAMES).all(|(pod, name)| pod["spec"]["nodeName"] == name);
    (is_placed && pods.iter().all(|pod| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null()))
        .then_some(pods)
}

/// Returns whether the subscriber's output has a reading of this chip within a range of degrees Celsius.
fn has_reading(output: &str, name: &str, range: Range<i32>) -> bool {
    let topic = format!("meters/{name}/celsius ");
    output.lines().filter_map(|line| line.strip_prefix(&topic)?.parse().ok()).any(|celsius| range.contains(&celsius))
}

fn wait_for_new_readings(cloud: &Peer) {
    let seen = cloud.output().len();
    for name in NAMES {
        until_within(RECOVERY, name, || has_reading(&cloud.output()[seen..], name, 0..START_CELSIUS).then_some(()));
    }
}

#[test]
fn readings_outlive_a_rollout_and_a_hundred_power_cuts() {
    let Some(site) = Site::enter() else { return };
    let kubectl = |line: &str| stdout_of(site.plane.kubectl().current_dir(root()).args(line.split(' ')));
    let workstation = Workstation::new();
    // The gateway removes the workstation's directory before a failed test prints these logs.
    let logs = tempfile::tempdir().expect("a directory");
    let broker = Peer::broker(logs.path());
    let cloud = broker.subscribe("meters/# -v");

    workstation.husk(&["bundle", "keygen", "gateway"]);
    workstation.write("data/gateway.pem", fs::read(workstation.path("gateway.pem")).expect("a key"));
    let mut chips = [
        Chip::flash(&workstation, "mps2-an500", &["--gateway", &format!("{ADDRESS}:7474")]),
        Chip::flash(&workstation, "virt-riscv32", &[]),
    ];
    let bridge_address = chips[1].line.local_addr().expect("an address");
    let nodes =
        json!([{"name": "arm", "id": chips[0].id}, {"name": "riscv", "device": format!("tcp:{bridge_address}")}]);
    let section = json!({"key": "/data/gateway.pem", "listen": "0.0.0.0:7474", "nodes": nodes});
    workstation.write("data/config.yaml", format!("{CONFIG}  microcontrollers: {section}\n"));
    workstation.write("data/join.txt", site.join_command());
    workstation.write("bridge.yaml", bridge());
    add_images(&workstation);

    let mut gateway = site::board(workstation);
    gateway.workstation.partition_with_size("128M");
    gateway.power_on();
    for name in NAMES {
        until(name, || Some(site.plane.request("GET", &format!("/api/v1/nodes/{name}"), None).1).filter(is_ready));
    }
    println!("{}", kubectl("get nodes -o wide"));

    kubectl(&format!(
        "apply -f {} -f examples/mcu/thermometer.yaml",
        gateway.workstation.path("bridge.yaml").display()
    ));
    let labels = json!({"app": "neighbour"});
    let spec = json!({
        "runtimeClassName": "husk-mcu", "tolerations": [{"operator": "Exists"}],
        "nodeSelector": {"husk.dev/microcontroller": "true"},
        "containers": [{"name": "app", "image": "actor:1", "args": ["lines=1", "wait"]}],
    });
    let set = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
    site.plane.create(
        "/apis/apps/v1/namespaces/default/daemonsets",
        &json!({"metadata": {"name": "neighbour"}, "spec": set}),
    );
    wait_for_new_readings(&cloud);
    let neighbours = until("the neighbours", || ready_pods(&site, "neighbour"));

    let roll_out = |image: &str| kubectl(&format!("set image deployment/thermometer thermometer={image}"));
    let has_image =
        |pods: &[Value; 2], image: &str| pods.iter().all(|pod| pod["spec"]["containers"][0]["image"] == image);
    roll_out("thermometer:2");
    until_within(RECOVERY, "the rollout", || {
        ready_pods(&site, "thermometer").filter(|pods| has_image(pods, "thermometer:2"))
    });
    wait_for_new_readings(&cloud);
    for (before, after) in neighbours.iter().zip(ready_pods(&site, "neighbour").expect("the neighbours")) {
        assert_eq!((&before["metadata"]["uid"], app(before)), (&after["metadata"]["uid"], app(&after)));
        assert_eq!(site.wait_for_log(&after, "app", "line"), "line 1\n");
    }

    let mut random = fastrand::Rng::with_seed(49);
    for cut in 0..100 {
        if cut % 20 == 0 {
            roll_out(if cut % 40 == 0 { "thermometer:1" } else { "thermometer:2" });
        }
        std::thread::sleep(Duration::from_millis(random.u64(..5000)));

        chips[random.usize(..2)].power_cycle();
        if cut % 20 == 14 {
            gateway.cut();
            gateway.power_on();
        }
    }

    until_within(RECOVERY, "the pods", || {
        ready_pods(&site, "thermometer").filter(|pods| has_image(pods, "thermometer:1"))
    });
    wait_for_new_readings(&cloud);
    for name in NAMES {
        assert!(has_reading(&cloud.output(), name, 1..START_CELSIUS), "{name} has published only zeros");
    }

    let has_restarted = |pods: &[Value; 2]| pods.iter().all(|pod| app(pod)["restartCount"].as_u64() > Some(10));
    let restored = until_within(RECOVERY, "the neighbours", || ready_pods(&site, "neighbour").filter(has_restarted));
    assert_eq!(
        restored.map(|pod| pod["metadata"]["uid"].clone()),
        neighbours.map(|pod| pod["metadata"]["uid"].clone())
    );
    println!("{}", kubectl("get pods -o wide"));
}
