//! Description of one attack, which is one row in a test's table.

use std::path::Path;

use serde_json::{Value, json};

/// Allowed growth in bytes of the agent's memory during an attack, in addition to the guest's own limit.
const MAX_GROWTH_BYTES: u64 = 64 << 20;

/// Source of a guest's module.
pub(crate) enum Guest {
    /// A module or component in text format.
    Text(String),
    /// Arbitrary file content.
    Bytes(Vec<u8>),
    /// The Rust guest `tests/guests/intruder`, with these arguments.
    Intruder(Vec<String>),
    /// The C guest `tests/guests/vandal`, with this argument.
    Vandal(&'static str),
}

impl From<String> for Guest {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Vec<u8>> for Guest {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes)
    }
}

/// Expected outcome of an attack.
pub(crate) enum Outcome {
    /// Exits with this code. An attack on a host call exits with the error number it received.
    Exits(i64),
    /// Exits with this code and a termination message that satisfies the predicate.
    ExitsWithMessage(i64, fn(&str) -> bool),
    /// Terminates with the reason `OOMKilled`.
    OomKilled,
    /// Never runs, because its image is rejected with a message that contains this text.
    Rejected(&'static str),
    /// Never runs, because creating the container fails with a message that contains this text.
    NotCreated(&'static str),
    /// Keeps running without doing harm.
    KeepsRunning,
    /// Keeps running after it has logged this text.
    Writes(&'static str),
    /// Keeps running and passes its readiness probe.
    BecomesReady,
    /// Enters `CrashLoopBackOff` after terminating with this reason and exit code.
    BacksOff(&'static str, i64),
    /// Has its pod evicted with a message that contains this text.
    Evicted(&'static str),
}

/// A guest, its limits and its expected outcome.
pub(crate) struct Attack {
    pub(crate) name: &'static str,
    pub(crate) expected_outcome: Outcome,
    /// Allowed growth of the agent's memory in bytes.
    pub(crate) max_growth_bytes: u64,
    guest: Guest,
    /// Other guests in the same pod.
    other_guests: Vec<Guest>,
    limits: Value,
    spec: fn(&mut Value),
}

impl Attack {
    /// Creates an attack that is expected to keep running, unless another outcome is set.
    pub(crate) fn new(name: &'static str, guest: impl Into<Guest>) -> Self {
        let guest = guest.into();
        Self {
            name,
            expected_outcome: Outcome::KeepsRunning,
            max_growth_bytes: MAX_GROWTH_BYTES,
            guest,
            other_guests: Vec::new(),
            limits: json!({}),
            spec: |_| {},
        }
    }

    pub(crate) fn exits(self, code: i64) -> Self {
        Self { expected_outcome: Outcome::Exits(code), ..self }
    }

    pub(crate) fn exits_with_message(self, code: i64, check_message: fn(&str) -> bool) -> Self {
        Self { expected_outcome: Outcome::ExitsWithMessage(code, check_message), ..self }
    }

    pub(crate) fn oom_killed(self) -> Self {
        Self { expected_outcome: Outcome::OomKilled, ..self }
    }

    pub(crate) fn rejected(self, message: &'static str) -> Self {
        Self { expected_outcome: Outcome::Rejected(message), ..self }
    }

    pub(crate) fn not_created(self, message: &'static str) -> Self {
        Self { expected_outcome: Outcome::NotCreated(message), ..self }
    }

    pub(crate) fn writes(self, text: &'static str) -> Self {
        Self { expected_outcome: Outcome::Writes(text), ..self }
    }

    pub(crate) fn becomes_ready(self) -> Self {
        Self { expected_outcome: Outcome::BecomesReady, ..self }
    }

    pub(crate) fn backs_off(self, reason: &'static str, code: i64) -> Self {
        Self { expected_outcome: Outcome::BacksOff(reason, code), ..self }
    }

    pub(crate) fn evicted(self, message: &'static str) -> Self {
        Self { expected_outcome: Outcome::Evicted(message), ..self }
    }

    /// Sets the memory limit in MiB.
    pub(crate) fn memory(mut self, mib: u64) -> Self {
        self.limits["memory"] = format!("{mib}Mi").into();
        self.max_growth_bytes = MAX_GROWTH_BYTES + (mib << 20);
        self
    }

    /// Claims a peripheral.
    pub(crate) fn claims(mut self, device: &str) -> Self {
        self.limits[device] = "1".into();
        self
    }

    /// Sets the CPU limit.
    pub(crate) fn cpu(mut self, amount: &str) -> Self {
        self.limits["cpu"] = amount.into();
        self
    }

    /// Sets the allowed growth of the agent's memory in MiB, for attacks that make the agent itself allocate.
    pub(crate) fn grows(self, mib: u64) -> Self {
        Self { max_growth_bytes: mib << 20, ..self }
    }

    /// Adds another container to the pod.
    pub(crate) fn beside(mut self, guest: impl Into<Guest>) -> Self {
        self.other_guests.push(guest.into());
        self
    }

    /// Sets a function that customizes the pod spec.
    pub(crate) fn with(self, spec: fn(&mut Value)) -> Self {
        Self { spec, ..self }
    }

    /// Writes the guests into a directory and returns the pod spec.
    pub(crate) fn pod(&self, directory: &Path, number: usize) -> Value {
        let guests = std::iter::once(&self.guest).chain(&self.other_guests);
        let containers = guests.zip(0..).map(|(guest, n): (_, usize)| {
            let file = directory.join(format!("guest-{number}-{n}"));
            let (image, args) = guest.write_to(&file);
            json!({"name": format!("app-{n}"), "image": image, "args": args, "resources": {"limits": self.limits}})
        });
        let mut spec = json!({
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 1,
            "containers": containers.collect::<Vec<_>>(),
        });
        (self.spec)(&mut spec);
        spec
    }
}

impl Guest {
    /// Writes the guest to a file and returns its image and arguments.
    fn write_to(&self, file: &Path) -> (String, Vec<String>) {
        let write = |extension: &str, bytes: &[u8]| {
            let file = file.with_extension(extension);
            std::fs::write(&file, bytes).expect("written");
            file.display().to_string()
        };
        match self {
            Self::Text(text) => (write("wat", text.as_bytes()), Vec::new()),
            Self::Bytes(bytes) => (write("wasm", bytes), Vec::new()),
            Self::Intruder(args) => (built("intruder.wasm"), args.clone()),
            Self::Vandal(mode) => (built("vandal.p1.wasm"), vec![(*mode).to_owned()]),
        }
    }
}

/// Returns the path of a compiled guest.
fn built(name: &str) -> String {
    husk_prerequisites::built::guest(name).display().to_string()
}

/// Adds the volume `data` to a pod and mounts it at `/` in every container, which makes it descriptor 3.
pub(crate) fn with_data_as_root(spec: &mut Value) {
    with_data(spec);
    for container in spec["containers"].as_array_mut().into_iter().flatten() {
        container["volumeMounts"][0]["mountPath"] = "/".into();
    }
}

/// Adds the volume `data` to a pod and mounts it at `/data` in every container.
pub(crate) fn with_data(spec: &mut Value) {
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    for container in spec["containers"].as_array_mut().into_iter().flatten() {
        container["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    }
}
