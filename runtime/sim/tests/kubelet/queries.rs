//! Queries about a case and the kubelet's trace of it, which limit the rules of `differences.rs` to their situations.

use serde_json::Value;

use super::compare::FOREVER;
use super::recording::{Case, Entry, Millis};

/// A run of a `postStart` hook. If the hook fails, the run includes the stop of the container.
pub(super) struct PostStart<'a> {
    pub(super) container: &'a str,
    pub(super) from: Millis,
    pub(super) to: Millis,
}

impl Case {
    fn containers(&self) -> impl Iterator<Item = &Value> {
        ["initContainers", "containers"].into_iter().filter_map(|list| self.spec[list].as_array()).flatten()
    }

    /// Returns the names of all containers.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.containers().filter_map(|container| container["name"].as_str())
    }

    /// Returns the spec of a container, or null.
    pub(super) fn container(&self, name: &str) -> &Value {
        self.containers().find(|container| container["name"] == name).unwrap_or(&Value::Null)
    }

    /// Returns whether a container is a sidecar. The generator names containers after their role.
    pub(super) fn is_sidecar(&self, name: &str) -> bool {
        name.starts_with("sidecar") && self.container(name)["restartPolicy"] == "Always"
    }

    /// Returns a duration in the spec of a probe, or zero.
    pub(super) fn probe_time(&self, name: &str, kind: &str, field: &str) -> Millis {
        self.container(name)[format!("{}Probe", kind.to_lowercase())][field].as_i64().unwrap_or_default() * 1000
    }

    /// Returns the times of the entries whose value has a prefix.
    pub(super) fn times(&self, subject: &str, topic: &str, prefix: impl AsRef<str>) -> impl Iterator<Item = Millis> {
        self.trace.iter().filter(move |entry| entry.is(subject, topic, prefix.as_ref())).map(|entry| entry.at)
    }

    /// Returns the last entry up to a time.
    pub(super) fn last(&self, subject: &str, topic: &str, at: Millis) -> Option<&Entry> {
        self.trace.iter().rfind(|entry| entry.at <= at && entry.is(subject, topic, ""))
    }

    /// Returns the last value up to a time, or an empty string.
    pub(super) fn value(&self, subject: &str, topic: &str, at: Millis) -> &str {
        self.last(subject, topic, at).map_or("", |entry| &entry.value)
    }

    /// Returns the time of the first deletion.
    pub(super) fn deleted(&self) -> Millis {
        self.times("pod", "step", "delete").next().unwrap_or(FOREVER)
    }

    /// Returns the start and the end of the time in which the kubelet stops all containers.
    pub(super) fn termination(&self) -> Option<(Millis, Millis)> {
        let from = self.names().flat_map(|name| self.times(name, "event", "Normal Killing Stopping")).min();
        from.zip(self.names().flat_map(|name| self.times(name, "step", "exit")).max())
    }

    /// Returns the times at which a probe failed.
    pub(super) fn probe_failures(&self, name: &str, kind: &str) -> impl Iterator<Item = Millis> {
        self.times(name, "event", format!("Warning Unhealthy {kind} probe failed"))
    }

    /// Returns the times of the `Killing` events that name a probe.
    pub(super) fn probe_kills(&self, name: &str) -> impl Iterator<Item = Millis> {
        let kills = self.trace.iter().filter(move |entry| entry.is(name, "event", "Normal Killing"));
        kills.filter(|entry| entry.value.contains("probe")).map(|entry| entry.at)
    }

    /// Returns the time at which the failure of a container's probe ended the whole pod.
    pub(super) fn last_probe_kill(&self, name: &str) -> Option<Millis> {
        let kill = self.times(name, "event", "Normal Killing Stopping").find(|at| *at < self.deleted())?;
        self.probe_failures(name, "Startup").chain(self.probe_failures(name, "Liveness")).next().map(|_| kill)
    }

    /// Returns the runs of all `postStart` hooks.
    pub(super) fn post_starts(&self) -> impl Iterator<Item = PostStart<'_>> {
        self.trace.iter().filter(|entry| entry.value == "postStart").map(|entry| {
            let script = &self.scripts[&entry.subject]["hooks"]["postStart"];
            let end = entry.at + script["takes"].as_i64().unwrap_or_default() * 1000;
            let kill = script.get("fails").and(self.times(&entry.subject, "step", "exit").find(|at| *at >= end));
            PostStart { container: &entry.subject, from: entry.at, to: kill.unwrap_or(end) }
        })
    }

    /// Returns the `postStart` hook during which the pod was deleted.
    pub(super) fn hook_at_deletion(&self) -> Option<PostStart<'_>> {
        self.post_starts().find(|hook| (hook.from..hook.to).contains(&self.deleted()))
    }
}
