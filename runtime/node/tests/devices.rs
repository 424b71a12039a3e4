//! Runs the peripheral examples on a simulated board with a sensor on a bus, a relay and an LED.

#[path = "../../engine/tests/it/fakes.rs"]
#[expect(dead_code, reason = "this test uses only some of the fakes")]
mod fakes;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use husk_core::io::PodUid;
use husk_core::status::ConditionStatus;
use husk_engine::OutputWiring;
use husk_images::ImageTable;
use husk_node::{Kubelet, KubeletConfig, Peripherals, PodHandle};
use husk_test_support::async_wait::until_true;
use k8s_openapi::api::core::v1::Pod;
use tempfile::TempDir;

use crate::devices::fakes::{Line, Sensor};

/// The sensor's temperature register.
const TEMPERATURE: u8 = 0;

struct Board {
    node: Kubelet,
    dir: TempDir,
    sensor: Sensor,
    relay: Line,
    light: Line,
}

impl Board {
    /// Creates the board with all peripherals in their safe state.
    async fn new() -> Self {
        let dir = tempfile::tempdir().expect("temp dir");
        let (sensor, relay, light) = (Sensor::default(), Line::default(), Line::default());
        let devices = Peripherals::new([
            sensor.bus("bus0", None),
            relay.output("relay-1", OutputWiring { active_low: true, safe: false }),
            light.output("led", OutputWiring::default()),
        ]);
        let config = KubeletConfig {
            cache_dir: Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join("modules")),
            images: ImageTable::new(["edge-gateway", "blinky"].map(|name| (name.into(), guest(name)))),
            devices,
            ..KubeletConfig::new(dir.path().join("data"), "board")
        };
        let node = Kubelet::start(config, None).expect("an agent");
        node.peripherals().check().await;
        Self { node, dir, sensor, relay, light }
    }

    fn apply(&self, example: &str) -> PodHandle {
        let pod = pod(example);
        self.node.apply(pod, self.dir.path().to_owned())
    }

    /// Sets the temperature, at the sensor's resolution of half a degree.
    fn set_temperature(&self, celsius: f32) {
        self.sensor.set(TEMPERATURE, (((celsius * 2.0) as i16) << 7).cast_unsigned());
    }

    fn is_relay_on(&self) -> bool {
        !self.relay.is_high()
    }

    async fn is_ready(&self, pod: &PodUid) -> bool {
        let pods = self.node.pods().await.expect("the agent is running");
        let status = pods.into_iter().find(|known| known.uid == *pod).and_then(|known| known.status);
        status.is_some_and(|status| {
            status
                .conditions
                .iter()
                .any(|condition| &*condition.kind == "Ready" && condition.status == ConditionStatus::True)
        })
    }

    async fn ip(&self, pod: &PodUid) -> String {
        let pods = self.node.pods().await.expect("the agent is running");
        let status = pods.into_iter().find(|known| known.uid == *pod).and_then(|known| known.status);
        status.and_then(|status| status.pod_ips.first().map(ToString::to_string)).expect("an address")
    }

    /// Returns the contents of the pod's current readings file.
    fn readings(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("data/pods/u-1/volumes/data/readings.log")).unwrap_or_default()
    }
}

fn pod(example: &str) -> Pod {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/pods").join(example);
    let text = std::fs::read_to_string(&path).expect("an example");
    let decoded = husk_api::decode(&text, example);
    let document = decoded.documents.first().unwrap_or_else(|| panic!("{:?}", decoded.errors));
    let mut pod = husk_api::pod_of(&document.object).expect("a pod");
    husk_api::default_pod(&mut pod);
    pod.metadata.uid = Some("u-1".into());
    pod
}

/// Returns the path of an example guest.
fn guest(name: &str) -> PathBuf {
    husk_prerequisites::built::guest(&format!("{name}.wasm"))
}

fn get(ip: &str, path: &str) -> String {
    let mut answer = String::new();
    let asked = TcpStream::connect((ip, 8080)).and_then(|mut stream| {
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        stream.read_to_string(&mut answer)
    });
    asked.map(|_| answer).unwrap_or_else(|error| error.to_string())
}

// spec: RES-14
// spec: INIT-08
#[tokio::test(flavor = "multi_thread")]
async fn gateway_switches_relay_by_temperature() {
    let board = Board::new().await;
    board.set_temperature(20.5);
    let pod = board.apply("edge-gateway.yaml").uid;
    until_true("it is ready", async || board.is_ready(&pod).await).await;
    assert!(!board.is_relay_on());
    for (celsius, is_on) in [(27.0, true), (25.0, true), (23.0, false), (26.5, true)] {
        board.set_temperature(celsius);
        until_true(&format!("{celsius} degrees"), async || board.is_relay_on() == is_on).await;
        let line = format!("\"celsius\":{celsius:.2},\"relay\":\"{}\"", if is_on { "on" } else { "off" });
        until_true(&line, async || board.readings().contains(&line)).await;
    }
    let ip = board.ip(&pod).await;
    let metrics = tokio::task::spawn_blocking({
        let ip = ip.clone();
        move || get(&ip, "/metrics")
    })
    .await
    .expect("an answer");
    assert!(
        metrics.contains("gateway_temperature_celsius 26.50") && metrics.contains("gateway_relay_on 1"),
        "{metrics}"
    );
    assert!(board.is_relay_on());
    board.node.delete(&pod, None);
    until_true("it is gone", async || board.node.pods().await.expect("agent runs").is_empty()).await;
    assert!(!board.is_relay_on(), "the relay returns to its safe state");
    board.node.shutdown().await.expect("clean shutdown");
}

// spec: RES-14
#[tokio::test(flavor = "multi_thread")]
async fn led_blinks_and_is_off_after_deletion() {
    let board = Board::new().await;
    let pod = board.apply("blinky.yaml").uid;
    for is_on in [true, false, true] {
        until_true("it changes", async || board.light.is_high() == is_on).await;
    }
    board.node.delete(&pod, Some(0));
    until_true("it is gone", async || board.node.pods().await.expect("agent runs").is_empty()).await;
    until_true("it is off", async || !board.light.is_high()).await;
    board.node.shutdown().await.expect("clean shutdown");
    assert!(!board.light.is_high());
}

// spec: RES-14
#[tokio::test(flavor = "multi_thread")]
async fn shutdown_releases_peripherals() {
    let board = Board::new().await;
    board.set_temperature(30.0);
    board.apply("edge-gateway.yaml");
    until_true("it is on", async || board.is_relay_on()).await;
    let Board { node, relay, .. } = board;
    node.shutdown().await.expect("clean shutdown");
    assert!(relay.is_high(), "the active-low relay is off");
}
