//! Mirrors a board's state as API objects, and forwards their deletions to the board as requests.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use husk_api::{WallClockEpoch, status_object};
use husk_apiserver::{Involved, Key, NAMESPACES, NODE_METRICS, Objects, POD_METRICS, PODS, Resource};
use husk_core::event::Event;
use husk_core::{Instant, PodRecord};
use husk_mcu_node::messages::{self, containers, meta, wall_clock_epoch};
use husk_mcu_wire::message::{PodAdmissionState, Refusal, Request, Subject, Summary, Usage};
use husk_mcu_wire::{Board, manifest};
use serde_json::{Value, json};

use crate::link::{self, Link};

pub(crate) struct Mirror {
    pub(crate) link: Link,
    pub(crate) board: &'static Board,
    pub(crate) wall: WallClockEpoch,
    objects: Objects,
    /// The most recent summary.
    summary: Summary,
    /// Pod objects as stored in the bundle, with their UIDs added.
    pub(crate) pods: Vec<Value>,
    /// Pods that have an API object: their last admission state, and the deletion grace period that the board already
    /// has.
    published: BTreeMap<u8, (PodAdmissionState, Option<u64>)>,
    /// Sequence number of the next node event.
    next_event: u64,
}

impl Mirror {
    pub(crate) fn new(mut link: Link, objects: Objects) -> Result<Self> {
        let summary = link.summary()?;
        let board = husk_mcu_node::model::board(&summary.board)
            .with_context(|| format!("this husk does not support board {:?}", summary.board))?;
        Ok(Self {
            link,
            board,
            wall: wall_clock_epoch(&summary)?,
            objects,
            summary,
            pods: Vec::new(),
            published: BTreeMap::new(),
            next_event: 0,
        })
    }

    /// Forwards deletions to the board and fetches its changes.
    pub(crate) async fn sync(&mut self) -> Result<()> {
        self.forward_deletions().await?;
        let before = std::mem::replace(&mut self.summary, self.link.summary()?);
        if generation(&before) != generation(&self.summary) {
            for pod in std::mem::take(&mut self.pods) {
                self.objects.remove(&key(&PODS, &pod), meta(&pod, "uid")).await?;
            }
            self.published.clear();
        }
        let was_reset = before.booted != self.summary.booted || before.now > self.summary.now;
        if was_reset || self.pods.is_empty() {
            (self.wall, self.next_event) = (wall_clock_epoch(&self.summary)?, 0);
            self.publish_node().await?;
        }
        for (number, state) in (0..=u8::MAX).zip(self.summary.bundle.clone().map(|it| it.pods).unwrap_or_default()) {
            if was_reset || self.published.get(&number).is_none_or(|published| published.0 != state) {
                match self.publish_pod(number, state).await {
                    // The pod has just been removed. The next summary will show that.
                    Err(error) if link::is_refusal(&error, Refusal::NotFound) => {}
                    published => published?,
                }
            }
        }
        self.publish_events().await
    }

    async fn forward_deletions(&mut self) -> Result<()> {
        for (pod, (_, forwarded_grace)) in &mut self.published {
            let object = self.objects.get(&key(&PODS, &self.pods[usize::from(*pod)])).await?;
            let grace = object.map_or(Some(0), |object| object["metadata"]["deletionGracePeriodSeconds"].as_u64());
            if grace != *forwarded_grace {
                let grace_seconds = grace.map(husk_mcu_node::encode::saturated);
                self.link.send(Request::Delete { generation: generation(&self.summary), pod: *pod, grace_seconds })?;
                *forwarded_grace = grace;
            }
        }
        Ok(())
    }

    async fn publish_pod(&mut self, number: u8, state: PodAdmissionState) -> Result<()> {
        if self.pods.len() == usize::from(number) {
            // Decode as a `Pod` first, to validate the object.
            let mut pod: husk_api::k8s::Pod =
                husk_api::from_json(&serde_json::from_slice(&self.link.read(Subject::Object(number))?)?)?;
            pod.metadata.uid = Some(manifest::uid(generation(&self.summary), number.into()));
            self.pods.push(serde_json::to_value(pod)?);
        }
        let mut pod = self.pods.get(usize::from(number)).ok_or(Refusal::NotFound)?.clone();
        self.put(&NAMESPACES, json!({"metadata": {"name": meta(&pod, "namespace")}, "status": {"phase": "Active"}}))
            .await?;
        let class = pod["status"]["qosClass"].take();
        match state {
            PodAdmissionState::Gone => {
                self.published.remove(&number);
                return Ok(self.objects.remove(&key(&PODS, &pod), meta(&pod, "uid")).await?);
            }
            PodAdmissionState::Rejected(why) => {
                let (reason, message) = messages::rejection(self.board, why);
                pod["status"] = json!({"phase": "Failed", "reason": reason, "message": message});
            }
            PodAdmissionState::Admitted(_) => {
                let record = PodRecord::from_bytes(&self.link.read(Subject::Record(number))?)?;
                pod["status"] = serde_json::to_value(status_object(record.status(), &self.wall))?;
                if let Some(deletion) = record.deletion() {
                    pod["metadata"]["deletionTimestamp"] = json!(self.wall.time(deletion.timestamp));
                    pod["metadata"]["deletionGracePeriodSeconds"] = deletion.grace_seconds.into();
                }
                for event in record.events() {
                    self.publish_event(Involved::Pod(&pod), event).await?;
                }
            }
        }
        pod["status"]["qosClass"] = class;
        self.published.insert(number, (state, pod["metadata"]["deletionGracePeriodSeconds"].as_u64()));
        self.put(&PODS, pod).await
    }

    async fn publish_node(&self) -> Result<()> {
        let name = self.board.name;
        self.objects.report_node(&messages::node_report(name, self.board, &self.summary.version)).await?;
        let node = self.objects.get(&husk_apiserver::NODES.key("", name)).await?.unwrap_or_default();
        self.put(&husk_apiserver::NODES, Value::clone(&node)).await
    }

    async fn publish_events(&mut self) -> Result<()> {
        let bytes = self.link.read(Subject::Events)?;
        for new in messages::new_events(&bytes, &mut self.next_event, &self.summary)? {
            let event = messages::node_event(self.board.name, new, &|number| self.pods.get(usize::from(number)));
            self.publish_event(Involved::Node, &event).await?;
        }
        Ok(())
    }

    async fn publish_event(&self, involved: Involved<'_>, event: &Event) -> Result<()> {
        let times = messages::event_times(event, &self.wall);
        Ok(self.objects.copy_event(involved, event, times, self.board.name).await?)
    }

    /// Measures resource usage from the difference between two samples taken one second apart (RES-13).
    pub(crate) async fn measure(&mut self) -> Result<()> {
        let before = self.link.summary()?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.sync().await?;
        let (after, window_ms) = (&self.summary, self.summary.now.saturating_sub(before.now).max(1));
        let usage =
            |micros: u64, bytes: u32| json!({"cpu": format!("{}m", micros / window_ms), "memory": bytes.to_string()});
        let measured = |metadata: Value, field: &str, used: Value| {
            let time = self.wall.time(Instant::from_millis(after.now));
            json!({"metadata": metadata, "timestamp": time, "window": format!("{window_ms}ms"), field: used})
        };
        for (number, pod) in self.pods.iter().enumerate() {
            let used = containers(pod).enumerate().filter_map(|(container, name)| {
                let find = |summary: &Summary| -> Option<Usage> {
                    summary
                        .bundle
                        .as_ref()?
                        .usage
                        .iter()
                        .find(|it| (it.pod.into(), it.container.into()) == (number, container))
                        .copied()
                };
                let current = find(after)?;
                let micros = find(&before).and_then(|then| current.cpu.checked_sub(then.cpu)).unwrap_or(current.cpu);
                Some(json!({"name": name, "usage": usage(micros, current.memory)}))
            });
            let used: Vec<Value> = used.collect();
            if !used.is_empty() {
                self.put(&POD_METRICS, measured(pod["metadata"].clone(), "containers", used.into())).await?;
            }
        }
        let awake = window_ms.saturating_sub(after.slept.saturating_sub(before.slept));
        let used = usage(awake.saturating_mul(1000), after.bundle.as_ref().map_or(0, |bundle| bundle.memory));
        self.put(&NODE_METRICS, measured(json!({"name": self.board.name}), "usage", used)).await
    }

    /// Creates or replaces an object. Its creation timestamp is the start of the board's clock.
    async fn put(&self, resource: &Resource, mut object: Value) -> Result<()> {
        (object["kind"], object["apiVersion"]) = (resource.kind.into(), resource.api_version().into());
        object["metadata"]["creationTimestamp"] = json!(self.wall.time(Instant::ZERO));
        let key = key(resource, &object);
        let replace = |stored: &mut Value| {
            stored.clone_from(&object);
            true
        };
        if self.objects.update(&key, replace).await?.is_none() {
            self.objects.create(&key, object).await?;
        }
        Ok(())
    }
}

pub(crate) fn key(resource: &Resource, object: &Value) -> Key {
    resource.key(meta(object, "namespace"), meta(object, "name"))
}

fn generation(summary: &Summary) -> u32 {
    summary.bundle.as_ref().map_or(0, |bundle| bundle.generation)
}
