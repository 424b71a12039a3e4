//! An agent with the peers that `examples/gateway/modbus.yaml` expects.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use husk_prerequisites::{MOSQUITTO, find_program, pymodbus};
use husk_test_support::husk::{root, share_code_cache};
use husk_test_support::namespace::{NODE, is_isolated};
use husk_test_support::world::World;
use serde_json::Value;

/// The address of the broker and of the TCP device.
pub(crate) const PEER: &str = "192.0.2.7";

pub(crate) struct Site {
    pub(crate) world: World,
    python: PathBuf,
    /// The running peers. The output of each goes to the file of its name.
    peers: BTreeMap<&'static str, Child>,
}

impl Site {
    /// Starts the agent and both devices. Returns `None` outside the namespace, or if a prerequisite is missing.
    pub(crate) fn start() -> Option<Self> {
        let has_mosquitto = ["mosquitto", "mosquitto_sub"].iter().all(|name| find_program(name).is_some());
        if !is_isolated() || !MOSQUITTO.check(has_mosquitto) {
            return None;
        }

        let mut site =
            Self { python: pymodbus::interpreter()?, world: World::without_agent(&[]), peers: BTreeMap::new() };
        site.start_devices();

        let world = &mut site.world;
        fs::write(world.path("resolv.conf"), format!("nameserver {PEER}\n")).expect("written");
        world.configure(&format!(
            "resolvConf: {}\nhusk: {{devices: {{serial.husk.dev/rs485: {{path: {}, stopBits: 2}}}}}}",
            world.path("resolv.conf").display(),
            world.path("port").display()
        ));
        share_code_cache(&world.path("data"));
        world.start();

        for name in ["boiler", "mqtt-bridge"] {
            let spec = format!("{{type: ExternalName, externalName: {PEER}}}");
            site.apply(&format!("{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {spec}}}"));
        }
        Some(site)
    }

    pub(crate) fn start_devices(&mut self) {
        for (mode, target) in [("tcp", PEER.into()), ("rtu", self.world.path("port"))] {
            let script = root().join("tests/tests/modbus/device.py");
            self.spawn(mode, Command::new(&self.python).arg(script).arg(mode).arg(target));
            self.until_output(mode, "ready");
        }
    }

    /// Stops both devices, which also unplugs the serial adapter.
    pub(crate) fn stop_devices(&mut self) {
        fs::remove_file(self.world.path("port")).expect("removed");
        self.stop("tcp");
        self.stop("rtu");
    }

    /// Starts the broker, and a subscriber whose session survives the broker's restarts.
    pub(crate) fn start_broker(&mut self) {
        self.start_broker_with("");
    }

    /// Like [`start_broker`](Self::start_broker), with more settings for mosquitto.
    pub(crate) fn start_broker_with(&mut self, settings: &str) {
        let config = self.world.path("mosquitto.conf");
        let persistence = format!("persistence true\npersistence_location {}\n", self.world.path("").display());
        let listener = format!("user root\nallow_anonymous true\nlog_dest none\nlistener 1883 {PEER}\n");
        fs::write(&config, listener + &persistence + settings).expect("written");
        self.spawn("broker", program("mosquitto").arg("-c").arg(config));
        self.world.until("the broker listens", |_| TcpStream::connect((PEER, 1883)).ok());

        if !self.peers.contains_key("messages") {
            let arguments = ["-h", PEER, "-t", "modbus/#", "-v", "-q", "1", "-c", "-i", "test"];
            assert!(program("mosquitto_sub").args(arguments).arg("-E").status().expect("starts").success());
            self.spawn("messages", program("mosquitto_sub").args(arguments));
        }
    }

    fn spawn(&mut self, name: &'static str, command: &mut Command) {
        let output = File::create(self.world.path(name)).expect("a file");
        self.peers.insert(name, command.stdout(output).spawn().expect("starts"));
    }

    pub(crate) fn stop(&mut self, name: &str) {
        let mut peer = self.peers.remove(name).expect("a running peer");
        assert!(Command::new("kill").arg(peer.id().to_string()).status().expect("starts").success());
        peer.wait().expect("it ends");
    }

    pub(crate) fn apply(&self, manifest: &str) {
        let file = self.world.path("applied.yaml");
        fs::write(&file, manifest).expect("written");
        self.world.husk_stdout(&["apply", "-f", file.to_str().expect("UTF-8")]);
    }

    pub(crate) fn publish(&self, topic: &str, payload: &Value, options: &[&str]) {
        let mut command = program("mosquitto_pub");
        command.args(["-h", PEER, "-q", "1", "-t", topic, "-m", &payload.to_string()]).args(options);
        assert!(command.status().expect("starts").success());
    }

    pub(crate) fn until_output(&mut self, peer: &str, text: &str) -> String {
        self.world.until(text, |world| fs::read_to_string(world.path(peer)).ok().filter(|all| all.contains(text)))
    }

    pub(crate) fn until_logged(&mut self, text: &str) -> String {
        self.world.until(text, |world| world.container_log("modbus", "modbus").filter(|log| log.contains(text)))
    }

    /// Returns the first message on a topic that satisfies the predicate, once it has arrived.
    pub(crate) fn until_message(&mut self, topic: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.world.until(topic, |world| messages(world, topic).into_iter().find(&predicate))
    }

    /// Waits until the response for a path contains the text, and returns it with its head.
    pub(crate) fn until_page(&mut self, path: &str, text: &str) -> String {
        self.world.until(text, |_| {
            let mut stream = TcpStream::connect((NODE, 9502)).ok()?;
            stream.set_read_timeout(Some(Duration::from_secs(120))).ok()?;
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;

            let mut page = String::new();
            stream.read_to_string(&mut page).ok()?;
            page.contains(text).then_some(page)
        })
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for peer in self.peers.values_mut() {
            let _ = peer.kill();
            let _ = peer.wait();
        }

        if std::thread::panicking() {
            println!("{}", self.world.container_log("modbus", "modbus").unwrap_or_default());
        }
    }
}

/// Returns the messages that have arrived on a topic.
pub(crate) fn messages(world: &World, topic: &str) -> Vec<Value> {
    let text = fs::read_to_string(world.path("messages")).expect("readable");
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let payloads = lines.filter_map(|line| line.strip_prefix(topic)?.strip_prefix(' '));
    payloads.map(|payload| serde_json::from_str(payload).expect("JSON")).collect()
}

/// Returns the example without its variables, so that it has the default topics.
pub(crate) fn example() -> String {
    let mut text = fs::read_to_string(root().join("examples/gateway/modbus.yaml")).expect("readable");
    let variables = text.find("    env:").expect("variables")..text.find("    ports:").expect("ports");
    text.replace_range(variables, "");
    text
}

/// Returns the example with these entries of `env`, and with a host port for [`Site::until_page`].
pub(crate) fn example_with(variables: &str) -> String {
    example()
        .replace("containerPort: 9502", "containerPort: 9502, hostPort: 9502")
        .replace("image: modbus", &format!("image: modbus\n    env: [{variables}]"))
}

fn program(name: &str) -> Command {
    Command::new(find_program(name).expect("checked at the start"))
}
