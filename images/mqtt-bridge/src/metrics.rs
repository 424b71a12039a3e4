//! The health check, and the metrics in the text format of Prometheus.

use guest_support::http::{Request, Response};

use crate::bridge::Bridge;

pub(crate) fn respond(request: &Request, bridge: &Bridge) -> Response {
    match request.path.as_str() {
        "/metrics" => Response::new(200, "text/plain; version=0.0.4", render(bridge)),
        // Health does not depend on the broker, because clients need the bridge most during an outage.
        "/healthz" => Response::text(200, "ok\n"),
        _ => Response::status(404),
    }
}

fn render(bridge: &Bridge) -> String {
    let local = &bridge.local.counters;
    let upstream = &bridge.upstream.counters;
    let queue = &bridge.queue.counters;
    let refused = &bridge.refused.counters;

    let unreadable_pages = bridge.queue.unreadable_pages() + bridge.refused.unreadable_pages();
    let series = [
        ("upstream_connected", "Whether the broker is connected.", bridge.upstream.is_connected().into()),
        ("upstream_failures_total", "Failed connections to the broker.", upstream.failures),
        ("clients", "Local connections.", bridge.local.clients.len() as u64),
        ("client_errors_total", "Local connections that the bridge rejected or closed.", local.client_errors),
        ("received_total", "Messages from local clients.", local.received),
        ("forwarded_total", "Messages that the broker acknowledged.", upstream.forwarded),
        ("inbound_total", "Messages from the broker.", upstream.inbound),
        ("queue_messages", "Messages in the queue.", bridge.queue.len()),
        ("queue_bytes", "Size of the queue.", bridge.queue.bytes()),
        ("queue_capacity_bytes", "Size at which the queue is full.", bridge.settings.queue.capacity),
        ("queue_blocked", "Whether the queue accepts no messages.", (!bridge.queue.has_room()).into()),
        ("refused_messages", "Stored messages that the broker refused.", bridge.refused.len()),
        ("unreadable_pages", "Pages whose messages follow when they can be read.", unreadable_pages),
        ("commits_total", "Commits of the queue.", queue.commits),
        ("written_bytes_total", "Bytes written to files.", queue.written_bytes + refused.written_bytes),
        ("disk_errors_total", "Failed file operations.", queue.disk_errors + refused.disk_errors),
    ];
    let drops = [
        ("queue_full", local.queue_full),
        ("evicted", queue.evicted),
        ("damaged", queue.damaged + refused.damaged),
        ("refused", refused.evicted + bridge.refused_unsaved),
        ("too_large", upstream.too_large),
        ("no_subscriber", local.no_subscriber),
        ("slow_subscriber", local.slow_subscriber),
        ("retained_full", local.retained_full),
    ];

    let mut text = String::new();
    for (name, help, value) in series {
        text += &format!("{}mqtt_bridge_{name} {value}\n", header(name, help));
    }

    text += &header("dropped_total", "Dropped messages.");
    for (reason, value) in drops {
        text += &format!("mqtt_bridge_dropped_total{{reason=\"{reason}\"}} {value}\n");
    }
    text
}

fn header(name: &str, help: &str) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    format!("# HELP mqtt_bridge_{name} {help}\n# TYPE mqtt_bridge_{name} {kind}\n")
}
