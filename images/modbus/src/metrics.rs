//! The HTTP endpoints: Prometheus metrics and health.

use std::fmt::{Display, Write as _};

use guest_support::http::Response;
use mqtt_client::Client;

use crate::bus::Poller;
use crate::buses::Buses;
use crate::message::Quoted;
use crate::value::Value;

/// The metrics that belong neither to a device nor to the broker.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) is_map_rejected: bool,
    pub(crate) written: u64,
    pub(crate) rejected: u64,
    pub(crate) failed: u64,
}

pub(crate) fn respond(path: &str, buses: &Buses, client: Option<&Client>, totals: &Totals) -> Response {
    let pollers: Vec<_> = buses.pollers().collect();

    // Only a write could show whether a write-only device responds.
    let has_nothing_to_poll = !pollers.is_empty() && pollers.iter().all(|poller| poller.is_write_only());
    match path {
        // This stops a rollout, and fails a trial, while an older or a salvaged map is polled.
        "/readyz" if totals.is_map_rejected => Response::text(503, "the map is wrong; see the pod's events\n"),
        "/readyz" if client.is_some_and(|client| !client.is_connected()) => {
            Response::text(503, "the broker is not connected\n")
        }
        "/readyz" if !has_nothing_to_poll && pollers.iter().all(|poller| poller.is_up != Some(true)) => {
            Response::text(503, "no device responds\n")
        }
        "/readyz" | "/healthz" => Response::text(200, "ok\n"),
        "/metrics" => {
            let mut page = Page::default();
            page.devices(&pollers);
            page.values(&pollers);
            page.totals(totals);
            if let Some(client) = client {
                page.broker(client);
            }
            Response::new(200, "text/plain; version=0.0.4; charset=utf-8", page.text)
        }
        _ => Response::status(404),
    }
}

/// A page in the Prometheus text format. Names have no control characters, so JSON's escaping suits the labels.
#[derive(Default)]
struct Page {
    text: String,
    family: &'static str,
}

impl Page {
    fn family(&mut self, name: &'static str, help: &str) -> &mut Self {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.family = name;
        self
    }

    fn sample(&mut self, labels: &[(&str, &str)], value: &dyn Display) {
        let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={}", Quoted(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.text, "{}{labels} {value}", self.family);
    }

    fn devices(&mut self, pollers: &[&Poller]) {
        self.family("modbus_device_up", "Whether the device responds with data for any register.");
        for Poller { device, is_up, .. } in pollers {
            self.sample(&[("device", &device.name)], &u8::from(*is_up == Some(true)));
        }

        self.family("modbus_requests_total", "Requests by result.");
        for Poller { device, counters, .. } in pollers {
            for (result, count) in [
                ("ok", counters.ok),
                ("exception", counters.exception),
                ("timeout", counters.timeout),
                ("invalid", counters.invalid),
                ("unreachable", counters.unreachable),
            ] {
                self.sample(&[("device", &device.name), ("result", result)], &count);
            }
        }

        self.family("modbus_retries_total", "Repeated reads.");
        for Poller { device, counters, .. } in pollers {
            self.sample(&[("device", &device.name)], &counters.retries);
        }

        self.family("modbus_missing_values_total", "Values that could not be read.");
        for Poller { device, counters, .. } in pollers {
            self.sample(&[("device", &device.name)], &counters.missing_values);
        }

        self.family("modbus_skipped_polls_total", "Polls omitted because of a back-off or a busy bus.");
        for Poller { device, counters, .. } in pollers {
            self.sample(&[("device", &device.name)], &counters.skipped_polls);
        }
    }

    fn values(&mut self, pollers: &[&Poller]) {
        self.family("modbus_value", "Latest value of a register.");
        for Poller { device, latest, .. } in pollers.iter().filter(|poller| poller.is_up == Some(true)) {
            for (register, result) in device.registers.iter().zip(latest) {
                let labels = [("device", &*device.name), ("register", &*register.name)];
                match result {
                    Some(Ok(Value::Bool(value))) => self.sample(&labels, &u8::from(*value)),
                    Some(Ok(value @ (Value::Integer(_) | Value::Float(_)))) => self.sample(&labels, value),
                    _ => {}
                }
            }
        }
    }

    fn totals(&mut self, totals: &Totals) {
        self.family("modbus_map_valid", "Whether the latest version of the map was accepted.");
        self.sample(&[], &u8::from(!totals.is_map_rejected));

        self.family("modbus_writes_total", "Write commands by status.");
        for (status, count) in [("written", totals.written), ("rejected", totals.rejected), ("failed", totals.failed)] {
            self.sample(&[("status", status)], &count);
        }
    }

    fn broker(&mut self, client: &Client) {
        let buffer = &client.buffer;
        for (name, help, value) in [
            ("modbus_mqtt_connected", "Whether the broker is connected.", client.is_connected().into()),
            ("modbus_mqtt_published_total", "Messages that the broker has acknowledged.", buffer.acknowledged),
            ("modbus_mqtt_dropped_total", "Messages dropped because the buffer was full.", buffer.dropped),
            ("modbus_mqtt_buffered_messages", "Unacknowledged messages.", buffer.len() as u64),
            ("modbus_mqtt_buffered_bytes", "Used part of BUFFER_BYTES.", buffer.bytes as u64),
        ] {
            self.family(name, help).sample(&[], &value);
        }
    }
}
