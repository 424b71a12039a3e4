//! Reads the requests of nodes from the API server's audit log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use serde_json::{Value, json};

/// The requests of nodes during one phase of the benchmark.
#[derive(Default)]
pub(crate) struct Requests {
    /// The number of requests in each second of the server's clock.
    per_second: BTreeMap<String, u32>,
    /// The user and the resource of each watch or lease renewal.
    pub(crate) streams: BTreeSet<(String, String)>,
}

impl Requests {
    pub(crate) fn total(&self) -> u32 {
        self.per_second.values().sum()
    }

    /// Returns the number of requests in the busiest second.
    pub(crate) fn peak(&self) -> u32 {
        self.per_second.values().copied().max().unwrap_or(0)
    }
}

/// A position in the audit log.
pub(crate) struct AuditLog {
    reader: BufReader<File>,
    /// The start of a line that the server has not finished writing.
    line: Vec<u8>,
}

impl AuditLog {
    /// Returns the flags with which the API server logs each request of a node on arrival, to a file in `dir`.
    pub(crate) fn flags(dir: &Path) -> Vec<String> {
        let policy = json!({
            "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["ResponseStarted", "ResponseComplete"],
            "rules": [{"level": "Metadata", "userGroups": ["system:nodes", "system:bootstrappers"]}],
        });
        let (policy_file, log) = (dir.join("audit-policy.json"), dir.join("audit.log"));
        fs::write(&policy_file, policy.to_string()).expect("the directory is writable");
        vec![
            format!("--audit-policy-file={}", policy_file.display()),
            format!("--audit-log-path={}", log.display()),
            "--audit-log-maxsize=10000".into(),
        ]
    }

    pub(crate) fn open(dir: &Path) -> Self {
        Self { reader: BufReader::new(File::open(dir.join("audit.log")).expect("an audit log")), line: Vec::new() }
    }

    /// Adds the requests that were logged since the last call.
    pub(crate) fn read(&mut self, requests: &mut Requests) {
        while self.reader.read_until(b'\n', &mut self.line).expect("a readable log") > 0 && self.line.ends_with(b"\n") {
            let event: Value = serde_json::from_slice(&std::mem::take(&mut self.line)).expect("an audit event");
            let text = |pointer| event.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
            let (second, _fraction) = text("/requestReceivedTimestamp").split_once('.').expect("a timestamp");
            *requests.per_second.entry(second.into()).or_default() += 1;
            let resource = text("/objectRef/resource");
            if matches!(
                (text("/verb"), resource),
                ("watch", "pods" | "nodes" | "services" | "configmaps") | ("patch", "leases")
            ) {
                requests.streams.insert((text("/user/username").into(), resource.into()));
            }
        }
    }
}
