//! A node that runs the example manifest, and its upstream broker.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::process::Command;

use husk_prerequisites::{MOSQUITTO, built, find_program};
use husk_test_support::peers::{Process, STUCK, program};
use husk_test_support::site::{Site, service};
use husk_test_support::world::{PODS, is_ready};

const EXAMPLE: &str = include_str!("../../../examples/gateway/mqtt-bridge.yaml");
/// The replacements that make the example use a broker without TLS.
const PLAIN: [(&str, &str); 3] =
    [("mqtts://broker.example.com:8883", "mqtt://broker"), ("annotations:", "#"), ("- {name: tls,", "#")];
pub(crate) const BROKER: &str = "192.0.2.7";

pub(crate) struct Gateway {
    pub(crate) site: Site,
    broker: Option<Process>,
    /// The subscriber at the broker that writes the readings to the file `cloud`.
    cloud: Option<Process>,
    pod: String,
    /// The address of the bridge's pod.
    pub(crate) address: String,
}

impl Gateway {
    /// Starts the agent and the broker. Returns `None` in the process that is not isolated.
    pub(crate) fn start() -> Option<Self> {
        for name in ["mosquitto", "mosquitto_passwd", "mosquitto_pub", "mosquitto_sub"] {
            MOSQUITTO.check_some(find_program(name))?;
        }

        let mut site = Site::start("")?;
        site.kill();
        fs::remove_dir_all(site.data.join("modules")).expect("removed");
        husk_test_support::husk::share_code_cache(&site.data);
        site.start();
        site.seed_code_cache();

        site.husk_stdout(&[
            "image",
            "import",
            &built::guest("mqtt-bridge.wasm").to_string_lossy(),
            "--name",
            "mqtt-bridge",
            "--data-dir",
            &site.data.to_string_lossy(),
        ]);
        site.apply(&service("broker", &format!("type: ExternalName, externalName: {BROKER}")));
        run(tool("mosquitto_passwd").args(["-c", "-b"]).arg(site.path("passwords")).args(["gateway", "change-me"]));

        let mut gateway = Self { site, broker: None, cloud: None, pod: String::new(), address: String::new() };
        gateway.start_broker("");
        gateway.cloud = Some(gateway.subscribe(BROKER, "cloud", "meters/#"));

        // mosquitto_sub exits if its first connection fails, so a test must not stop the broker before then. The first of
        // the two subscriptions only creates the session.
        gateway.site.until("the subscriber is connected", |world| {
            let log = fs::read_to_string(world.path("subscriptions")).ok()?;
            (log.matches("cloud 1 meters/#").count() >= 2).then_some(())
        });
        Some(gateway)
    }

    /// Applies the example with these replacements and additional variables, and waits for the new pod.
    pub(crate) fn deploy(&mut self, replacements: &[(&str, &str)], variables: &[(&str, &str)]) {
        let mut env = "env:\n".to_owned();
        for (name, value) in [("MQTT_MAX_BACKOFF", "200ms"), ("COMMIT_INTERVAL", "10ms")].iter().chain(variables) {
            env += &format!("        - {{name: {name}, value: '{value}'}}\n");
        }

        let mut manifest = EXAMPLE.to_owned();
        for (old, new) in [("env:\n", &*env)].iter().chain(&PLAIN).chain(replacements) {
            assert!(manifest.contains(old), "the example lacks {old}");
            manifest = manifest.replace(old, new);
        }
        self.site.apply(&manifest);

        (self.pod, self.address) = self.site.until("a new bridge is ready", |world| {
            let list = world.get(&format!("{PODS}?labelSelector=app%3Dmqtt-bridge"))?.ok();
            let pod =
                list["items"].as_array()?.iter().find(|pod| is_ready(pod) && pod["metadata"]["name"] != self.pod)?;
            Some((pod["metadata"]["name"].as_str()?.to_owned(), pod["status"]["podIP"].as_str()?.to_owned()))
        });
    }

    /// Starts the agent after a kill, and waits for the bridge.
    pub(crate) fn resume(&mut self) {
        self.site.start();
        self.site.until("the bridge responds", |_| scrape(&self.address, "clients"));
    }

    pub(crate) fn start_broker(&mut self, settings: &str) {
        let dir = self.site.path("").display().to_string();
        let config = format!(
            "user root\nlog_dest file {dir}/subscriptions\nlog_type subscribe\n\
             listener 1883 {BROKER}\npassword_file {dir}/passwords\n\
             persistence true\npersistence_location {dir}/\nmax_queued_messages 100000\n{settings}\n"
        );
        let path = self.site.path("mosquitto.conf");
        fs::write(&path, config).expect("written");

        self.broker = Some(Process(tool("mosquitto").arg("-c").arg(path).spawn().expect("starts")));
        self.site.until("the broker listens", |_| TcpStream::connect((BROKER, 1883)).ok());
    }

    /// Stops the broker gracefully, so that it saves its sessions.
    pub(crate) fn stop_broker(&mut self) {
        self.signal_broker("-TERM");
        self.broker.take().expect("it runs").0.wait().expect("it ends");
    }

    pub(crate) fn signal_broker(&self, signal: &str) {
        run(Command::new("kill").arg(signal).arg(self.broker.as_ref().expect("it runs").0.id().to_string()));
    }

    /// Starts a subscriber with a persistent session, which writes the payloads to the file `name`.
    pub(crate) fn subscribe(&self, host: &str, name: &str, filter: &str) -> Process {
        let output = File::create(self.site.path(name)).expect("a file");
        let subscriber = || client("mosquitto_sub", host, &format!("-c -q 1 -i {name} -t {filter}"));

        run(subscriber().arg("-E").stdout(output.try_clone().expect("a descriptor")));
        Process(subscriber().stdout(output).spawn().expect("starts"))
    }

    /// Starts to publish numbered readings to the bridge.
    pub(crate) fn start_publisher(&self, numbers: Range<u32>) -> Process {
        let path = self.site.path(&format!("readings-{}", numbers.start));
        fs::write(&path, readings(numbers).join("\n") + "\n").expect("written");

        let mut publisher = client("mosquitto_pub", &self.address, "-q 1 -l -t meters/1");
        Process(publisher.stdin(File::open(path).expect("a file")).spawn().expect("starts"))
    }

    /// Publishes numbered readings, and waits until the bridge has acknowledged them.
    pub(crate) fn publish_readings(&mut self, numbers: Range<u32>) {
        let mut publisher = self.start_publisher(numbers);
        assert!(self.site.until("the publisher ends", |_| publisher.0.try_wait().expect("a child")).success());
    }

    /// Waits until a subscriber has received a payload. Returns its payloads without the duplicates that QoS 1 allows.
    pub(crate) fn until_received(&mut self, name: &str, payload: &str) -> Vec<String> {
        let text = self.site.until(payload, |world| {
            fs::read_to_string(world.path(name)).ok().filter(|text| text.lines().any(|line| line == payload))
        });

        let mut seen = BTreeSet::new();
        text.lines().filter(|line| seen.insert(*line)).map(str::to_owned).collect()
    }

    pub(crate) fn metric(&self, name: &str) -> u64 {
        scrape(&self.address, name).expect("the bridge has this metric")
    }

    pub(crate) fn until_metric(&mut self, name: &str, value: u64) {
        self.site.until(&format!("{name} is {value}"), |_| scrape(&self.address, name).filter(|found| *found == value));
    }

    pub(crate) fn until_logged(&mut self, text: &str) {
        self.site.until(text, |world| world.container_log(&self.pod, "bridge").filter(|log| log.contains(text)));
    }
}

pub(crate) fn reading(number: u32) -> String {
    format!("{number:0100}")
}

pub(crate) fn readings(numbers: Range<u32>) -> Vec<String> {
    numbers.map(reading).collect()
}

/// Returns a command for one of mosquitto's clients. The bridge ignores the credentials.
pub(crate) fn client(name: &str, host: &str, arguments: &str) -> Command {
    let mut command = tool(name);
    command.args(["-h", host, "-u", "gateway", "-P", "change-me"]).args(arguments.split(' '));
    command
}

pub(crate) fn publish(host: &str, arguments: &str) {
    run(&mut client("mosquitto_pub", host, arguments));
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().expect("starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn tool(name: &str) -> Command {
    program(MOSQUITTO, name).expect("the test has checked for mosquitto")
}

fn scrape(address: &str, name: &str) -> Option<u64> {
    let mut stream = TcpStream::connect((address, 9090)).ok()?;
    stream.set_read_timeout(Some(STUCK)).ok()?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: bridge\r\nConnection: close\r\n\r\n").ok()?;

    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    text.lines().find_map(|line| line.strip_prefix("mqtt_bridge_")?.strip_prefix(name)?.trim().parse().ok())
}
