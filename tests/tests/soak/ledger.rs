//! A client that keeps writing during the faults, and remembers which of its writes were acknowledged.

use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;
use husk_test_support::world::shell;
use serde_json::{Value, json};

use crate::soak::api::{Api, Server, text};
use crate::soak::node::Node;
use crate::soak::schedule::Schedule;
use crate::soak::workloads::deployment;

pub(crate) struct Ledger<'a> {
    entries: Vec<Entry<'a>>,
    rng: Rng,
    is_durable: Arc<Mutex<bool>>,
    can_hide_store: bool,
    pub(crate) acknowledged: usize,
}

struct Entry<'a> {
    api: Api<'a>,
    resource: &'static str,
    name: String,
    /// The last acknowledged version, and those of later writes with an unknown outcome. An absent object has "".
    versions: Vec<String>,
}

impl<'a> Ledger<'a> {
    pub(crate) fn new(node: &Node<'a>, schedule: &Schedule) -> Self {
        let mut entries = Vec::new();
        for (api, resource, count) in
            [(&node.local, "configmaps", 3), (&node.local, "secrets", 2), (&node.owner, "deployments", 2)]
        {
            let entry =
                |index| Entry { api: api.clone(), resource, name: format!("w{index}"), versions: vec![String::new()] };
            entries.extend((0..count).map(entry));
        }
        Self {
            entries,
            rng: Rng::with_seed(schedule.seed),
            is_durable: node.init.is_durable.clone(),
            can_hide_store: schedule.can_hide_store(),
            acknowledged: 0,
        }
    }

    /// Creates, changes or deletes one object. It first checks the object, because the write would hide a loss.
    pub(crate) fn write(&mut self) -> Result<()> {
        let entry = self.rng.choice(&mut self.entries).expect("an entry");
        let version = if self.rng.u8(..4) == 0 { String::new() } else { self.rng.u32(..).to_string() };

        // A board whose data directory is in memory reports that it saves no changes.
        let is_durable = self.is_durable.lock().expect("no panic");
        if !*is_durable && matches!(entry.api.server, Server::Agent(_)) {
            return Ok(());
        }

        let Some(current) = entry.read() else { return Ok(()) };
        match entry.check(&current) {
            // This write must win over the version that the node takes back later.
            Err(_) if self.can_hide_store && entry.is_unreadable() => {}
            // The condition may lag behind. Without a write, `verify` still finds a real loss.
            Err(_) if self.can_hide_store => return Ok(()),
            result => result?,
        }

        let (status, response) = match (current.as_str(), version.as_str()) {
            ("", "") => return Ok(()),
            (_, "") => entry.api.request("DELETE", &entry.path(), None),
            ("", _) => entry.api.request("POST", entry.resource, Some(&entry.object(&version))),
            _ => entry.api.request("PATCH", &entry.path(), Some(&entry.object(&version))),
        };
        ensure!(!matches!(status, 400 | 415 | 422), "{} is invalid: {response}", entry.path());

        if (200..300).contains(&status) {
            entry.versions.clear();
            self.acknowledged += 1;
        }
        entry.versions.push(version);
        Ok(())
    }

    /// Checks that every acknowledged write is present.
    pub(crate) fn verify(&self) -> Result<()> {
        for entry in &self.entries {
            entry.check(&entry.read().with_context(|| format!("{} cannot be read", entry.path()))?)?;
        }
        Ok(())
    }
}

impl Entry<'_> {
    /// Returns the stored version, or `None` if the server is unavailable.
    fn read(&self) -> Option<String> {
        let (200 | 404, object @ Value::Object(_)) = self.api.request("GET", &self.path(), None) else { return None };
        Some(text(&object, "/metadata/labels/version").to_owned())
    }

    /// Returns whether the Node reports that a part of its state cannot be read.
    fn is_unreadable(&self) -> bool {
        let node = self.api.get(&format!("/api/v1/nodes/{}", self.api.node)).unwrap_or_default();
        node["status"]["conditions"].as_array().into_iter().flatten().any(|it| it["reason"] == "StateUnreadable")
    }

    /// Checks that a stored version can be right.
    fn check(&self, version: &str) -> Result<()> {
        let expected = &self.versions;
        ensure!(
            expected.iter().any(|it| it == version),
            "lost write: {} has version {version:?}, not one of {expected:?}",
            self.path()
        );
        Ok(())
    }

    fn path(&self) -> String {
        format!("{}/{}", self.resource, self.name)
    }

    fn object(&self, version: &str) -> Value {
        if self.resource == "deployments" {
            return deployment(&self.api, &self.name, version, shell("sleep 1000000"));
        }

        // The value is valid Base64, and can span several sectors.
        json!({"metadata": {"name": self.name, "labels": {"version": version}}, "data": {"value": version.repeat(600)}})
    }
}
