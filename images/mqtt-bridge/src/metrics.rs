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
    let backlog = &bridge.upstream.backlog;
    let parked = bridge.parked();
    let files = bridge.file_counters();
    let rate_limit = bridge.upstream.rate_limit().map_or(0, |rate| rate.ceil() as u64);

    let unreadable_pages = bridge.queue.unreadable_pages() + parked.queue.unreadable_pages();
    let series = [
        ("upstream_connected", "Whether the broker is connected.", bridge.upstream.is_connected().into()),
        ("upstream_failures_total", "Failed connections to the broker.", upstream.failures),
        ("clients", "Local connections.", bridge.local.clients.len() as u64),
        ("client_errors_total", "Local connections that the bridge rejected or closed.", local.client_errors),
        ("received_total", "Messages from local clients.", local.received),
        ("forwarded_total", "Messages that the broker acknowledged.", backlog.forwarded),
        ("resent_total", "Retransmissions to the broker.", bridge.upstream.resent()),
        ("rate_limit", "Current limit in messages per second, or 0.", rate_limit),
        ("inbound_total", "Messages from the broker.", upstream.inbound),
        ("queue_messages", "Messages in the queue.", bridge.queue.len()),
        ("queue_bytes", "Size of the queue.", bridge.queue.bytes()),
        ("queue_capacity_bytes", "Size at which the queue is full.", bridge.settings.queue.capacity),
        ("queue_blocked", "Whether the queue accepts no messages.", (!bridge.queue.has_room()).into()),
        ("refused_messages", "Parked messages, which are retried.", parked.len()),
        ("parked_topics", "Topics with failing messages.", backlog.breakers.topics().count() as u64),
        ("unreadable_pages", "Pages whose messages follow when they can be read.", unreadable_pages),
        ("commits_total", "Commits of the queue.", bridge.queue.counters.commits),
        ("written_bytes_total", "Bytes written to files.", files.iter().map(|file| file.written_bytes).sum()),
        ("disk_errors_total", "Failed file operations.", files.iter().map(|file| file.disk_errors).sum()),
    ];

    let mut text = String::new();
    for (name, help, value) in series {
        text += &format!("{}mqtt_bridge_{name} {value}\n", header(name, help));
    }

    text += &header("dropped_total", "Dropped messages.");
    for (reason, count, _) in bridge.drops() {
        let value = if reason == "queue_full" { count + local.abandoned } else { count };
        text += &format!("mqtt_bridge_dropped_total{{reason=\"{reason}\"}} {value}\n");
    }
    text
}

fn header(name: &str, help: &str) -> String {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    format!("# HELP mqtt_bridge_{name} {help}\n# TYPE mqtt_bridge_{name} {kind}\n")
}
