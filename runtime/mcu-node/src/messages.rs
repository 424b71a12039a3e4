//! The API's form of the compact codes that a board reports.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use husk_api::WallClockEpoch;
use husk_apiserver::{EventTimes, NodeReport};
use husk_core::Instant;
use husk_core::event::Event;
use husk_core::event::EventKind::{self, Normal, Warning};
use husk_mcu_wire::Board;
use husk_mcu_wire::admission::{Rejection, Resource};
use husk_mcu_wire::message::{Cause, NodeEvent, Summary, Tail};
use jiff::Timestamp;
use serde_json::Value;

/// Returns the `reason` and `message` of a rejected pod, in the kubelet's format (RES-08).
pub fn rejection(board: &Board, rejection: Rejection) -> (String, String) {
    let Rejection { resource, requested, used, capacity } = rejection;
    let (name, advice) = match resource {
        Resource::Pods => ("pods", ""),
        Resource::Containers => ("containers", ""),
        Resource::Probes => ("probes", ""),
        Resource::Cpu => ("cpu", ""),
        Resource::Specs => ("specs", "; specs are the bytes of names, images, probes and restart rules"),
        Resource::Memory => ("memory", "; each container, exec probe and exec hook needs its own memory plus stacks"),
        Resource::Device(at) => (board.devices.get(usize::from(at)).copied().unwrap_or("device"), ""),
    };
    let amounts = format!("requested: {requested}, used: {used}, capacity: {capacity}");
    (format!("OutOf{name}"), format!("Pod was rejected: Node didn't have enough resource: {name}, {amounts}{advice}"))
}

/// Returns the type, reason and message of a node event. `pod` returns the object of a pod by its number.
fn event<'a>(event: NodeEvent, pod: &dyn Fn(u8) -> Option<&'a Value>) -> (EventKind, &'static str, String) {
    match event {
        NodeEvent::Started(cause @ (Cause::PowerOn | Cause::Requested | Cause::Update)) => {
            (Normal, "Starting", format!("The board has started: {cause}"))
        }
        NodeEvent::Started(cause) => (Warning, "Rebooted", format!("The board was reset: {cause}")),
        NodeEvent::BundleRefused(slot, error) => (Warning, "BundleRefused", format!("Slot {slot:?}: {error}")),
        NodeEvent::BundleAccepted => {
            (Normal, "BundleAccepted", "The new bundle was accepted: its pods are Ready".into())
        }
        NodeEvent::RolledBack => {
            let why = "were not Ready in time, or the board was reset first";
            (Warning, "RolledBack", format!("The pods of the new bundle {why}: rolled back to the previous bundle"))
        }
        NodeEvent::StateFailed => (Warning, "StateNotWritten", "A record could not be written to the flash".into()),
        NodeEvent::Stopped(number, container, code) => {
            let pod = pod(number).unwrap_or(&Value::Null);
            let container = containers(pod).nth(container.into()).unwrap_or_default();
            (
                Normal,
                "Stopped",
                format!("Container {container} of pod {} ended with exit code {code}", meta(pod, "name")),
            )
        }
    }
}

/// Returns the names of a pod's containers, in the order in which a board numbers them.
pub fn containers(pod: &Value) -> impl Iterator<Item = &str> {
    let lists = ["initContainers", "containers"].into_iter().filter_map(|list| pod["spec"][list].as_array());
    lists.flatten().filter_map(|container| container["name"].as_str())
}

/// Returns a string field of an object's metadata.
pub fn meta<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Returns the node events in a board's response from number `next` on, with their times, and advances `next`.
pub fn new_events(bytes: &[u8], next: &mut u64, summary: &Summary) -> Result<Vec<(Instant, NodeEvent)>> {
    let (first, events): Tail<'_, (u64, NodeEvent)> = postcard::from_bytes(bytes)?;
    let new = events.iter().skip(next.saturating_sub(first) as usize);
    let new = new.map(|(time, event)| (Instant::from_millis(summary.booted.saturating_add(time)), event)).collect();

    *next = first.saturating_add(events.iter().count() as u64);
    Ok(new)
}

/// Returns a node event as one of the core. `pod` returns the object of a pod by its number.
pub fn node_event<'a>(node: &str, (seen, code): (Instant, NodeEvent), pod: &dyn Fn(u8) -> Option<&'a Value>) -> Event {
    let (kind, reason, message) = event(code, pod);
    let field_path = String::new();
    Event {
        pod: node.into(),
        field_path,
        kind,
        reason: reason.into(),
        message,
        count: 1,
        first_seen: seen,
        last_seen: seen,
    }
}

/// Returns the times of an event on the host's clock.
pub fn event_times(event: &Event, wall: &WallClockEpoch) -> EventTimes {
    EventTimes { first: wall.timestamp(event.first_seen), last: wall.timestamp(event.last_seen) }
}

/// Anchors the board's clock to the host's current time, because a board has no wall clock (RESTART-12).
pub fn wall_clock_epoch(summary: &Summary) -> Result<WallClockEpoch> {
    Ok(WallClockEpoch(Timestamp::now().checked_sub(Duration::from_millis(summary.now))?))
}

/// Returns the status of the Node of a board with this version of the firmware.
pub fn node_report(name: &str, board: &Board, version: &str) -> NodeReport {
    let Board { architecture, pods, pool, devices, .. } = board;
    let amounts = [("cpu", "1".to_owned()), ("memory", format!("{}Ki", pool >> 10)), ("pods", pods.to_string())];
    let amounts = amounts.into_iter().chain(devices.iter().map(|device| (*device, "1".to_owned())));
    let capacity: BTreeMap<_, _> = amounts.map(|(resource, amount)| (resource.to_owned(), amount)).collect();

    let info = [
        ("operatingSystem", "none".to_owned()),
        ("architecture", (*architecture).to_owned()),
        ("kubeletVersion", format!("husk-mcu-{version}")),
        ("containerRuntimeVersion", "pulley://48".to_owned()),
    ];
    let info = info.map(|(field, text)| (field.to_owned(), text)).into();
    NodeReport { name: name.to_owned(), allocatable: capacity.clone(), capacity, info, ..NodeReport::default() }
}
