//! A watch of the benchmark's pods, which observes them as a controller would.

use std::collections::HashSet;
use std::io::{BufRead as _, BufReader};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::running_agent::{BenchAgent, PODS};

/// Maximum time between two changes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The state of a pod after a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Seen {
    Running,
    Deleted,
    Other,
}

/// The changes of pods since the watch began.
pub(super) struct PodWatch {
    changes: Receiver<(String, Seen)>,
    stream: UnixStream,
}

impl PodWatch {
    pub(super) fn start(agent: &BenchAgent) -> Result<Self> {
        let list: Value = serde_json::from_str(&agent.request("GET", &format!("{PODS}?limit=1"), None)?)?;
        let version = list["metadata"]["resourceVersion"].as_str().context("a list without a version")?;
        let stream = agent.send("GET", &format!("{PODS}?watch=1&resourceVersion={version}"), None, "")?;
        let (lines, (sender, changes)) = (BufReader::with_capacity(1 << 16, stream.try_clone()?).lines(), channel());
        thread::spawn(move || {
            lines.map_while(Result::ok).filter_map(|line| parse(&line)).try_for_each(|change| sender.send(change))
        });
        Ok(Self { changes, stream })
    }

    /// Waits until each of the pods has been seen in a state.
    pub(super) fn wait_for(&self, names: &[String], state: Seen) -> Result<()> {
        let mut waiting: HashSet<&str> = names.iter().map(String::as_str).collect();
        while !waiting.is_empty() {
            let change = self.changes.recv_timeout(TIMEOUT);
            let (name, seen) = change.with_context(|| format!("the watch missed {} pods", waiting.len()))?;
            ensure!(!name.is_empty(), "the watch has expired");
            if seen == state {
                waiting.remove(name.as_str());
            }
        }
        Ok(())
    }
}

impl Drop for PodWatch {
    fn drop(&mut self) {
        let _ = self.stream.shutdown(std::net::Shutdown::Both);
    }
}

/// Returns the pod's name and state in a line of a watch. It only searches the text, because the benchmark shares the
/// CPUs with the agent.
fn parse(line: &str) -> Option<(String, Seen)> {
    if line.contains(r#""type":"ERROR""#) {
        return Some((String::new(), Seen::Other));
    }
    let (_, metadata) = line.split_once(r#""metadata":"#)?;
    let (name, _) = metadata.split_once(r#""name":""#)?.1.split_once('"')?;
    let seen = match (line.contains(r#""type":"DELETED""#), line.contains(r#""phase":"Running""#)) {
        (true, _) => Seen::Deleted,
        (false, true) => Seen::Running,
        (false, false) => Seen::Other,
    };
    Some((name.to_owned(), seen))
}
