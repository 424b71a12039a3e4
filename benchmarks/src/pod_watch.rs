//! A watch of the benchmark's pods, which observes them as a controller would.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io::{BufRead as _, BufReader};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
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
pub(super) struct PodWatch(RefCell<Connection>);

/// One watch request.
struct Connection {
    lines: Receiver<Line>,
    stream: UnixStream,
}

enum Line {
    Change(String, Seen),
    /// The agent no longer has the next change.
    Expired,
}

impl PodWatch {
    pub(super) fn start(agent: &BenchAgent) -> Result<Self> {
        let list = serde_json::from_str(&agent.request("GET", &format!("{PODS}?limit=1"), None)?)?;
        Ok(Self(Connection::after(agent, &list)?.into()))
    }

    /// Waits until each of the pods has been seen in a state. If the watch expires, it lists the pods and starts again.
    pub(super) fn wait_for(&self, agent: &BenchAgent, names: &[String], state: Seen) -> Result<()> {
        let mut connection = self.0.borrow_mut();
        let mut waiting: HashSet<&str> = names.iter().map(String::as_str).collect();

        while !waiting.is_empty() {
            let line = connection.lines.recv_timeout(TIMEOUT);
            match line.with_context(|| format!("the watch missed {} pods", waiting.len()))? {
                Line::Change(name, seen) if seen == state => drop(waiting.remove(name.as_str())),
                Line::Change(..) => {}
                Line::Expired => {
                    let list = serde_json::from_str(&agent.request("GET", PODS, None)?)?;
                    *connection = Connection::after(agent, &list)?;
                    remove_arrived(&mut waiting, &list, state);
                }
            }
        }
        Ok(())
    }
}

impl Connection {
    /// Watches the changes that follow a list.
    fn after(agent: &BenchAgent, list: &Value) -> Result<Self> {
        let version = list["metadata"]["resourceVersion"].as_str().context("a list without a version")?;
        let stream = agent.send("GET", &format!("{PODS}?watch=1&resourceVersion={version}"), None, "")?;

        let reader = BufReader::with_capacity(1 << 16, stream.try_clone()?);
        let (sender, lines) = channel();
        thread::spawn(move || {
            reader.lines().map_while(Result::ok).filter_map(|text| parse(&text)).try_for_each(|line| sender.send(line))
        });
        Ok(Self { lines, stream })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let _ = self.stream.shutdown(std::net::Shutdown::Both);
    }
}

/// Removes the pods that are in a state according to a list of all pods.
fn remove_arrived(waiting: &mut HashSet<&str>, list: &Value, state: Seen) {
    let pods = list["items"].as_array().into_iter().flatten();
    let phases: HashMap<_, _> = pods.map(|pod| (pod["metadata"]["name"].as_str(), &pod["status"]["phase"])).collect();

    waiting.retain(|name| {
        let seen = match phases.get(&Some(*name)) {
            None => Seen::Deleted,
            Some(phase) if *phase == "Running" => Seen::Running,
            Some(_) => Seen::Other,
        };
        seen != state
    });
}

/// Returns the pod's name and state in a line of a watch. It only searches the text, because the benchmark shares the
/// CPUs with the agent.
fn parse(line: &str) -> Option<Line> {
    if line.contains(r#""type":"ERROR""#) && line.contains(r#""code":410"#) {
        return Some(Line::Expired);
    }
    let (_, metadata) = line.split_once(r#""metadata":"#)?;
    let (name, _) = metadata.split_once(r#""name":""#)?.1.split_once('"')?;
    let seen = match (line.contains(r#""type":"DELETED""#), line.contains(r#""phase":"Running""#)) {
        (true, _) => Seen::Deleted,
        (false, true) => Seen::Running,
        (false, false) => Seen::Other,
    };
    Some(Line::Change(name.to_owned(), seen))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn list_replaces_the_changes_that_have_expired() {
        let expiry = r#"{"type":"ERROR","object":{"kind":"Status","metadata":{},"reason":"Expired","code":410}}"#;
        assert!(matches!(parse(expiry), Some(Line::Expired)));

        let pod = |name, phase| json!({"metadata": {"name": name}, "status": {"phase": phase}});
        let list = json!({"items": [pod("running", "Running"), pod("pending", "Pending")]});
        for (state, left) in [(Seen::Running, ["pending", "gone"]), (Seen::Deleted, ["pending", "running"])] {
            let mut waiting = HashSet::from(["running", "pending", "gone"]);
            remove_arrived(&mut waiting, &list, state);
            assert_eq!(waiting, HashSet::from(left));
        }
    }
}
