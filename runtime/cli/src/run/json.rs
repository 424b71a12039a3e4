//! JSON Lines output, with one object per update. The format is described in docs/reference/cli.md#json-output.

use std::io;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use husk_api::{WallClockEpoch, status_object};
use husk_core::event::EventKind;
use husk_node::{ContainerView, container_statuses};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::exits::Ended;
use super::reporter::{PodRef, Reporter, StatusDetails, Summary, Update, lost_lines_message};
use super::stdout::print;
use super::verdict::Verdict;

/// Writes JSON lines.
pub(crate) struct Json {
    wall: WallClockEpoch,
    /// Wall-clock time at the start of the run.
    started: Timestamp,
}

impl Json {
    /// Creates a reporter for standard output. `epoch` is the wall-clock time at which the node started.
    pub(crate) fn new(epoch: SystemTime) -> Result<Self> {
        let epoch = Timestamp::try_from(epoch).context("the machine's clock is out of range")?;
        Ok(Self { wall: WallClockEpoch(epoch), started: Timestamp::now() })
    }

    fn write(&self, elapsed: Duration, kind: &str, pod: Option<&str>, rest: Value) -> io::Result<()> {
        let time = self.started.saturating_add(elapsed).unwrap_or(self.started);
        let mut object = json!({ "type": kind, "time": time.to_string() });
        if let (Some(object), Value::Object(rest)) = (object.as_object_mut(), rest) {
            if let Some((namespace, name)) = pod.and_then(|pod| pod.split_once('/')) {
                object.insert("namespace".into(), namespace.into());
                object.insert("pod".into(), name.into());
            }
            object.extend(rest);
        }
        print(&object.to_string())
    }
}

impl Reporter for Json {
    fn update(&mut self, elapsed: Duration, pod: &PodRef, update: &Update) -> io::Result<()> {
        let (kind, rest) = match update {
            Update::Created(_) => return Ok(()),
            Update::Event(event) => {
                let kind = match event.kind {
                    EventKind::Normal => "Normal",
                    EventKind::Warning => "Warning",
                };
                let rest = json!({
                    "container": event.container(),
                    "eventType": kind,
                    "reason": event.reason,
                    "message": event.message,
                    "count": event.count,
                });
                ("event", rest)
            }
            Update::Status(status, StatusDetails { views, stop_signals, exits }) => {
                let mut status = status_object(status, &self.wall);
                ContainerView::complete(views, &mut status);
                for container in container_statuses(&mut status).filter(|status| status.container_id.is_some()) {
                    let found = stop_signals.iter().find(|(name, _)| *name == container.name);
                    container.stop_signal = found.map(|(_, signal)| signal.clone());
                }

                match exits.iter().map(exit).collect::<Vec<_>>() {
                    exits if exits.is_empty() => ("status", json!({ "status": status })),
                    exits => ("status", json!({ "status": status, "exits": exits })),
                }
            }
            Update::Log(container, line) => {
                let rest = json!({
                    "container": &**container,
                    "stream": line.stream.name(),
                    "text": String::from_utf8_lossy(&line.text),
                    "partial": line.partial,
                });
                ("log", rest)
            }
            Update::Lost(container, lines) => {
                ("note", json!({ "container": &**container, "text": lost_lines_message(*lines) }))
            }
            Update::Gone(suggestions) => ("gone", json!({ "suggestions": suggestions })),
        };
        self.write(elapsed, kind, Some(&pod.name), rest)
    }

    fn note(&mut self, elapsed: Duration, text: &str) -> io::Result<()> {
        self.write(elapsed, "note", None, json!({ "text": text }))
    }

    fn finish(&mut self, elapsed: Duration, summary: &Summary) -> io::Result<()> {
        let Some(verdict) = &summary.verdict else { return Ok(()) };
        let text = verdict.to_string();

        match verdict {
            Verdict::Healthy(_) => self.write(elapsed, "verdict", None, json!({ "healthy": true, "text": text })),
            Verdict::Unhealthy(failure) => {
                let rest =
                    json!({ "healthy": false, "container": failure.container, "reason": failure.reason, "text": text });
                self.write(elapsed, "verdict", failure.pod.as_deref(), rest)
            }
        }
    }
}

fn exit(ended: &Ended) -> Value {
    let fuel = ended.consumption.fuel;
    json!({
        "container": ended.container,
        "exitCode": ended.outcome.exit_code(),
        "peakMemoryBytes": ended.consumption.peak_memory,
        "fuel": fuel.map(|fuel| fuel.total),
        "fuelPerInstance": fuel.map(|fuel| fuel.per_instance),
    })
}
