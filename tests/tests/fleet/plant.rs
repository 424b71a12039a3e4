//! An operator's desk with signing keys and a registry, and agents that share the cluster's network namespace.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Duration;
use std::{fs, thread};

use husk_control_plane::{Link, Options, wait_for, with_own_volumes};
use husk_test_support::hosts::CLUSTER;
use husk_test_support::husk::command;
use husk_test_support::ports;
use husk_test_support::registry::Registry;
use husk_test_support::world::{PODS, World, is_ready};
use serde_json::{Value, json};

use crate::fleet::harness::Fleet;

pub(crate) const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";
/// The rate of a bad cellular link, in bits per second.
pub(crate) const SLOW: u64 = 64_000;

pub(crate) struct Plant {
    pub(crate) fleet: Fleet,
    _registry: Registry,
    /// The link over which devices reach the registry.
    pub(crate) downloads: Link,
}

impl Plant {
    /// Starts a cluster and a registry, and creates the keys `old` and `new`.
    pub(crate) fn start(options: Options) -> Option<Self> {
        let fleet = Fleet::start(options)?;
        let registry = Registry::start()?;
        let downloads = Link::to(registry.host.rsplit(':').next()?.parse().expect("a port"));

        let plant = Self { fleet, _registry: registry, downloads };
        plant.write("resolv.conf", "");
        plant.husk("bundle keygen old");
        plant.husk("bundle keygen new");
        Some(plant)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.fleet.plane.dir().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    /// Returns a command line of `husk` for the cluster's administrator.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut husk = command();
        husk.current_dir(self.path(""))
            .env("HOME", self.path(""))
            .env("KUBECONFIG", self.fleet.plane.admin_kubeconfig());
        husk.args(line.split(' '));
        husk
    }

    /// Runs a command line, and returns its exit code and all its output.
    pub(crate) fn try_husk(&self, line: &str) -> (Option<i32>, String) {
        let Output { status, stdout, stderr } = self.command(line).output().expect("husk starts");
        (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }

    #[track_caller]
    pub(crate) fn husk(&self, line: &str) -> String {
        let (code, output) = self.try_husk(line);
        assert_eq!(code, Some(0), "{line}: {output}");
        output
    }

    /// Rolls a manifest out, checks the exit code and parts of the output, and returns the output.
    #[track_caller]
    pub(crate) fn roll_out(&self, manifest: &str, flags: &str, code: i32, expected: &[&str]) -> String {
        self.write("release.yaml", manifest);
        self.expect(&format!("fleet rollout -f release.yaml --timeout 5m{flags}"), code, expected)
    }

    /// Runs a command line, checks the exit code and parts of the output, and returns the output.
    #[track_caller]
    pub(crate) fn expect(&self, line: &str, code: i32, expected: &[&str]) -> String {
        let (actual, output) = self.try_husk(line);
        assert!(actual == Some(code) && expected.iter().all(|it| output.contains(it)), "{line}: {actual:?}: {output}");
        output
    }

    /// Applies a manifest with kubectl.
    #[track_caller]
    pub(crate) fn apply(&self, manifest: &str) {
        self.write("applied.yaml", manifest);
        self.fleet.kubectl().ok(&["apply", "-f", &self.path("applied.yaml").to_string_lossy()]);
    }

    /// Returns the rows of `husk fleet status`.
    pub(crate) fn status(&self) -> Vec<Value> {
        serde_json::from_str(&self.husk("fleet status -o json")).expect("JSON")
    }

    pub(crate) fn image(&self, tag: &str) -> String {
        format!("127.0.0.1:{}/plant/meter:{tag}", self.downloads.port())
    }

    /// Compiles a version of a guest that serves its number, and pushes it with signatures by these keys.
    pub(crate) fn release(&self, version: u32, keys: &[&str]) {
        self.write(
            "meter.rs",
            &include_str!("meter.rs.txt").replace("VERSION", &format!("{version} * std::env::args().count()")),
        );
        let mut rustc = Command::new("rustc");
        rustc.current_dir(self.path("")).args([
            "--edition=2021",
            "--target=wasm32-wasip2",
            "meter.rs",
            "-o",
            "meter.wasm",
        ]);
        let compiled = rustc.args(["-Copt-level=z", "-Clto", "-Cstrip=symbols"]).output().expect("rustc starts");
        assert!(compiled.status.success(), "{compiled:?}");

        let image = self.image(&version.to_string());
        self.husk(&format!(
            "bundle build --add {image} --image {image}=meter.wasm --target {} -o meter.tar",
            std::env::consts::ARCH
        ));
        self.sign_and_push(keys);
    }

    /// Adds signatures to the last release, and pushes it.
    pub(crate) fn sign_and_push(&self, keys: &[&str]) {
        keys.iter().for_each(|key| drop(self.husk(&format!("bundle sign --key {key}.pem meter.tar"))));
        self.downloads.limit(0);
        self.husk("bundle push --insecure meter.tar");
    }

    /// Starts an agent that runs only images signed by the key `old`. `more` has further fields under `husk`.
    pub(crate) fn add_device(&self, name: &str, more: &Value) -> Device {
        let mut device = self.prepare_device(name, more);
        device.start();
        device
    }

    /// Like [`add_device`](Self::add_device), without starting the agent.
    pub(crate) fn prepare_device(&self, name: &str, more: &Value) -> Device {
        let link = Link::to(self.fleet.plane.port());
        let mut husk = json!({
            "trustedKeys": [self.path("old.pub.pem")],
            "requireSignedBundles": true,
            "registries": [{"host": format!("127.0.0.1:{}", self.downloads.port()), "insecure": true}],
            "guestThreads": 1,
        });
        more.as_object().expect("an object").iter().for_each(|(field, value)| husk[field] = value.clone());
        husk["cluster"]["bootstrapKubeconfig"] = json!(self.fleet.plane.bootstrap_kubeconfig_via(&link.server()));

        let mut device = Device { name: name.into(), world: World::without_agent(&[]), link, host: None };
        let configuration = json!({"port": ports::reserve(), "resolvConf": self.path("resolv.conf"), "husk": husk});
        device.world.configure(&configuration.to_string());
        device
    }

    pub(crate) fn wait_for_node(&self, name: &str) -> Value {
        wait_for(&format!("node {name}"), || self.fleet.node(name).filter(is_ready))
    }

    /// Creates the DaemonSet `meter` with a version of the guest. `container` has further fields for its container.
    pub(crate) fn deploy(&self, tag: &str, patience: &str, mut container: Value) {
        container["name"] = "meter".into();
        container["image"] = self.image(tag).into();
        let labels = json!({"app": "meter"});
        let template = json!({
            "metadata": {"labels": labels, "annotations": {"husk.dev/hand-over": patience}},
            "spec": {
                "runtimeClassName": "husk",
                "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists"}],
                "containers": [container],
            },
        });

        let strategy = json!({"rollingUpdate": {"maxUnavailable": "50%"}});
        let spec = json!({"selector": {"matchLabels": labels}, "updateStrategy": strategy, "template": template});
        self.fleet.plane.create(DAEMON_SETS, &json!({"metadata": {"name": "meter"}, "spec": spec}));
    }

    pub(crate) fn set_image(&self, tag: &str) {
        self.fleet.kubectl().ok(&["set", "image", "daemonset/meter", &format!("meter={}", self.image(tag))]);
    }

    /// Returns the pods of the DaemonSet that have this tag and are not being deleted.
    pub(crate) fn pods(&self, tag: &str) -> Vec<Value> {
        let mut pods = self.fleet.pods("meter");
        pods.retain(|pod| {
            pod["spec"]["containers"][0]["image"] == self.image(tag) && pod["metadata"]["deletionTimestamp"].is_null()
        });
        pods
    }

    /// Waits until `count` pods with this tag are ready, and returns them.
    pub(crate) fn wait_for_ready(&self, tag: &str, count: usize) -> Vec<Value> {
        let ready = || Vec::from_iter(self.pods(tag).into_iter().filter(is_ready));
        wait_for(&format!("{count} ready pods of version {tag}"), || Some(ready()).filter(|pods| pods.len() == count))
    }

    /// Signs a description of settings with these keys, as `settings.json`.
    pub(crate) fn sign_settings(&self, description: &str, keys: &[&str]) {
        self.write("settings.yaml", description);
        let keys: String = keys.iter().map(|key| format!(" --key {key}.pem")).collect();
        self.husk(&format!("fleet sign settings.yaml -o settings.json{keys}"));
    }
}

impl Drop for Plant {
    fn drop(&mut self) {
        if thread::panicking() {
            let listed = self.fleet.plane.kubectl().args(["get", "nodes,pods,events", "-o", "wide"]).output();
            println!("{}", String::from_utf8_lossy(&listed.map(|output| output.stdout).unwrap_or_default()));
        }
    }
}

/// An agent with its own link to the API server.
pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) world: World,
    pub(crate) link: Link,
    /// The directory with its own `/data/volumes`, if it has one.
    pub(crate) host: Option<PathBuf>,
}

impl Device {
    pub(crate) fn start(&mut self) {
        let mut agent = command();
        agent.args(["agent", "--node-name", &self.name, "--node-ip", CLUSTER]).args(&self.world.extra_args);
        agent.arg("--data-dir").arg(&self.world.data).arg("--socket").arg(self.world.path("husk.sock"));
        if let Some(host) = &self.host {
            agent = with_own_volumes(&agent, host);
        }

        self.world.launch_as(agent);
        self.world.wait_until_serving();
    }

    /// Returns the pods that run on the device itself, whatever the cluster shows.
    pub(crate) fn running(&self) -> Vec<Value> {
        let list = self.world.get(PODS).map(|response| response.ok()).unwrap_or_default();
        list["items"].as_array().into_iter().flatten().filter(|pod| is_ready(pod)).cloned().collect()
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = self.world.log();
            let lines = Vec::from_iter(log.lines());
            println!("log of {}:\n{}", self.name, lines[lines.len().saturating_sub(25)..].join("\n"));
        }
    }
}

/// Returns the body of the response to a GET request, if there is one.
pub(crate) fn http_get(port: u16, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect((CLUSTER, port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).ok()?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;

    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response.split_once("\r\n\r\n")?.1.to_owned())
}

/// Returns the version of the guest that has this host port.
pub(crate) fn served_version(port: u16) -> Option<u32> {
    http_get(port, "/")?.split_whitespace().last()?.parse().ok()
}

/// Prints a measurement. The test harness of the process in the namespace would swallow the output of `eprintln!`.
pub(crate) fn report(line: &str) {
    writeln!(std::io::stderr(), "{line}").expect("written");
}
