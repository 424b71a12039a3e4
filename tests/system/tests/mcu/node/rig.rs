//! A board with an identity, and its gateway.

use std::fs;

use husk_prerequisites::built;
use husk_test_support::husk::container;
use husk_test_support::namespace::is_isolated;
use husk_test_support::site::Site;
use husk_test_support::world::is_ready;
use serde_json::{Value, json};

use crate::mcu::board::{Board, Sleep, board_type, until};

/// The API of the board, which is named `chip`.
pub(super) const API: &str = "/husk/boards/chip";
pub(super) const NODE: &str = "/api/v1/nodes/chip";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";

pub(super) struct Rig {
    pub(super) board: Board,
    pub(super) gateway: Site,
}

impl Board {
    /// Flashes a board that takes orders signed with the key `gateway`, and returns it with its ID.
    pub(super) fn with_identity(options: &str) -> (Self, String) {
        let board = Self::new();
        board.husk("bundle keygen gateway").expect("keys");

        let keys = "--key key.pub.pem --gateway-key gateway.pub.pem";
        let name = board_type().name;
        let printed =
            board.husk(&format!("board image --board {name} --firmware firmware.bin {keys} -o flash.bin {options}"));
        let id = printed.expect("an image").split_whitespace().last().expect("an ID").to_owned();
        (board, id)
    }

    /// Returns the gateway's entry of `husk` for a board on the serial line.
    pub(super) fn settings(&self) -> Value {
        json!({"key": self.path("gateway.pem"), "nodes": [{"name": "chip", "device": format!("tcp:{}", self.address())}]})
    }
}

impl Rig {
    /// Starts both, and waits for the Node. Returns `None` in the process that is not isolated.
    pub(super) fn start() -> Option<Self> {
        is_isolated().then(|| {
            let (board, _) = Board::with_identity("");
            let settings = format!("microcontrollers: {}", board.settings());
            Self::connect(board, &settings)
        })
    }

    /// Powers the board on, and starts a gateway with these entries of `husk` that has the test guests.
    pub(super) fn connect(mut board: Board, settings: &str) -> Self {
        board.switch_on(Sleep::Real);
        let rig = Self { board, gateway: Site::start_isolated(settings) };

        rig.import("mcu-actor", "actor:1", "key");
        rig.import("mcu-caller", "caller:1", "key");
        rig.wait_for_node(is_ready);
        rig
    }

    /// Signs a guest with a key, and adds it to the gateway's images under a name.
    pub(super) fn import(&self, guest: &str, name: &str, key: &str) {
        fs::copy(built::guest(&format!("{guest}.wasm")), self.board.path("signed.wasm")).expect("copied");
        self.sign_and_import("signed.wasm", name, key);
    }

    /// Signs a module in the text format, and adds it to the gateway's images as `NAME:1`.
    pub(super) fn import_text(&self, name: &str, text: &str) {
        fs::write(self.board.path("signed.wat"), text).expect("written");
        self.sign_and_import("signed.wat", &format!("{name}:1"), "key");
    }

    fn sign_and_import(&self, file: &str, name: &str, key: &str) {
        self.board.husk(&format!("board sign {file} --key {key}.pem")).expect("signed");
        self.board
            .husk(&format!("image import signed.wasm --name {name} --data-dir {}", self.gateway.data.display()))
            .expect("imported");
    }

    /// Returns an object of the board's API, or null.
    pub(super) fn get(&self, path: &str) -> Value {
        let response = self.gateway.get(&format!("{API}{path}")).filter(|response| response.code == 200);
        response.map_or(Value::Null, |response| response.ok())
    }

    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        self.gateway.send(method, &format!("{API}{path}"), body).ok()
    }

    #[track_caller]
    pub(super) fn wait_for_node(&self, predicate: impl Fn(&Value) -> bool) -> Value {
        until(|| self.get(NODE), predicate)
    }

    pub(super) fn create(&self, name: &str, spec: &Value) {
        self.send("POST", PODS, &json!({"metadata": {"name": name, "labels": {"app": name}}, "spec": spec}));
    }

    /// Creates a pod, and waits until it is ready.
    #[track_caller]
    pub(super) fn run(&self, name: &str, spec: &Value) -> Value {
        self.create(name, spec);
        self.wait_for_pod(name, is_ready)
    }

    pub(super) fn pod(&self, name: &str) -> Value {
        self.get(&format!("{PODS}/{name}"))
    }

    #[track_caller]
    pub(super) fn wait_for_pod(&self, name: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        until(|| self.pod(name), predicate)
    }

    /// Waits until a pod waits for this reason, and returns the message.
    #[track_caller]
    pub(super) fn wait_for_reason(&self, name: &str, reason: &str) -> String {
        let pod = self.wait_for_pod(name, |pod| app(pod)["state"]["waiting"]["reason"] == reason);
        app(&pod)["state"]["waiting"]["message"].as_str().expect("a message").to_owned()
    }

    /// Deletes a pod, and waits until it has gone.
    #[track_caller]
    pub(super) fn delete(&self, name: &str) {
        self.send("DELETE", &format!("{PODS}/{name}"), &json!({}));
        self.wait_for_pod(name, Value::is_null);
    }

    pub(super) fn log(&self, pod: &str) -> String {
        self.gateway.get(&format!("{API}{PODS}/{pod}/log")).map(|response| response.body).unwrap_or_default()
    }

    /// Waits until the last line of a pod's log is this one.
    #[track_caller]
    pub(super) fn wait_for_line(&self, pod: &str, line: &str) {
        until(|| self.log(pod), |log| log.lines().last() == Some(line));
    }

    /// Starts the gateway after a kill, and waits until it has reached the board.
    pub(super) fn start_gateway(&mut self) {
        self.gateway.start();
        self.wait_for_node(is_ready);
    }

    pub(super) fn power_cycle(&mut self) {
        self.board.cut_power();
        self.board.switch_on(Sleep::Real);
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        // The gateway occupies the line, so the board itself cannot report.
        self.board.cut_power();
        if std::thread::panicking() {
            let events = self.get("/api/v1/events");
            events["items"].as_array().into_iter().flatten().for_each(|event| eprintln!("{}", event["message"]));
            eprintln!("{}", self.gateway.log());
        }
    }
}

/// Returns the spec of a pod whose container `app` has this image and these arguments.
pub(super) fn spec(image: &str, args: &str) -> Value {
    json!({"containers": [{"name": "app", "image": image, "args": Vec::from_iter(args.split(' '))}]})
}

pub(super) fn actor(commands: &str) -> Value {
    spec("actor:1", commands)
}

pub(super) fn app(pod: &Value) -> &Value {
    container(&pod["status"], "app")
}

/// Returns a condition of a Node, or null.
pub(super) fn condition<'a>(node: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Returns what changes if a pod is replaced or restarted.
pub(super) fn instance(pod: &Value) -> Value {
    json!([pod["metadata"]["uid"], app(pod)["containerID"], app(pod)["restartCount"], app(pod)["ready"]])
}
