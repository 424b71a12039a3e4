//! The documented rules and limits of three cloud services.
//!
//! The mocks have no account-wide quotas and no limit on connection attempts, and do not check a token's signature.

use std::time::{Duration, Instant};

use serde_json::Value;

/// A cloud service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// AWS IoT Core, with a policy that allows only topics that have the device's name as a level.
    Aws,
    /// Azure IoT Hub in the tier S1, with the host name `broker`.
    Azure,
    /// ThingsBoard Cloud, with the lowest limits of its plans.
    ThingsBoard,
}

/// The only device that a mock accepts.
#[derive(Clone, Debug)]
pub struct Account {
    /// The service whose rules apply.
    pub service: Service,
    /// The device's name, which is also its client ID.
    pub device: String,
    /// Azure's SAS token or ThingsBoard's access token. AWS uses the client certificate.
    pub token: String,
}

impl Account {
    /// Returns an account without a token.
    pub fn new(service: Service, device: &str) -> Self {
        Self { service, device: device.into(), token: String::new() }
    }

    pub(super) fn allows_login(&self, client: &str, user: &str, password: &str) -> bool {
        let is_named = client == self.device && client.len() <= 128;
        match self.service {
            Service::Aws => is_named,
            Service::Azure => {
                is_named && user.starts_with(&format!("broker/{client}/?api-version=")) && password == self.token
            }
            Service::ThingsBoard => user == self.token,
        }
    }

    pub(super) fn allows_message(&self, topic: &str, payload: &[u8]) -> bool {
        match self.service {
            Service::Aws => self.is_aws_topic(topic) && payload.len() <= 128 << 10,
            Service::Azure => {
                let properties = topic.strip_prefix(&format!("devices/{}/messages/events/", self.device));
                properties.is_some_and(|bag| !bag.contains(['/', ' ']) && bag.len() + payload.len() <= 256 << 10)
            }
            Service::ThingsBoard => {
                let json: Value = serde_json::from_slice(payload).unwrap_or_default();
                let is_valid = match topic.strip_prefix("v1/devices/me/").unwrap_or_default() {
                    "telemetry" if json.get("ts").is_some() => json["ts"].is_u64() && json["values"].is_object(),
                    "telemetry" | "attributes" => json.is_object(),
                    other => other.strip_prefix("rpc/response/").is_some_and(|id| id.parse::<u32>().is_ok()),
                };
                is_valid && topic.len() + payload.len() <= 64 << 10
            }
        }
    }

    /// Returns whether one SUBSCRIBE packet may have these filters.
    pub(super) fn allows_filters(&self, filters: &[&str]) -> bool {
        filters.iter().all(|filter| match self.service {
            Service::Aws => filters.len() <= 8 && self.is_aws_topic(filter),
            Service::Azure => *filter == format!("devices/{}/messages/devicebound/#", self.device),
            Service::ThingsBoard => matches!(*filter, "v1/devices/me/rpc/request/+" | "v1/devices/me/attributes"),
        })
    }

    fn is_aws_topic(&self, topic: &str) -> bool {
        topic.len() <= 256 && topic.matches('/').count() <= 7 && topic.split('/').any(|level| level == self.device)
    }
}

/// The quantity that a rate limit counts.
#[derive(Clone, Copy)]
enum Unit {
    Messages,
    Bytes,
    DataPoints,
}

impl Service {
    /// Returns each limit as an amount, its unit and a number of seconds.
    fn rates(self) -> &'static [(usize, Unit, u64)] {
        match self {
            Self::Aws => &[(100, Unit::Messages, 1), (512 << 10, Unit::Bytes, 1)],
            Self::Azure => &[(100, Unit::Messages, 1)],
            Self::ThingsBoard => &[
                (50, Unit::Messages, 1),
                (600, Unit::Messages, 60),
                (7_000, Unit::Messages, 3600),
                (100, Unit::DataPoints, 1),
                (2_000, Unit::DataPoints, 60),
                (14_000, Unit::DataPoints, 3600),
            ],
        }
    }
}

/// Enforces rate limits over sliding windows. It holds the time of each admitted message, and its cost in each unit.
#[derive(Default)]
pub(super) struct Throttle(Vec<(Instant, [usize; 3])>);

impl Throttle {
    pub(super) fn admit(&mut self, service: Service, now: Instant, payload: &[u8]) -> bool {
        let json: Value = serde_json::from_slice(payload).unwrap_or_default();
        let points = json.get("values").unwrap_or(&json).as_object().map_or(0, serde_json::Map::len);
        self.0.push((now, [1, payload.len(), points]));

        let fits = service.rates().iter().all(|&(limit, unit, seconds)| {
            let recent = self.0.iter().rev().take_while(|(time, _)| now - *time < Duration::from_secs(seconds));
            recent.map(|(_, cost)| cost[unit as usize]).sum::<usize>() <= limit
        });
        if !fits {
            self.0.pop();
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tightest_rate_applies_to_each_second() {
        for (service, payload, limit) in [
            (Service::Aws, "1".to_owned(), 100),
            (Service::Aws, "x".repeat(128 << 10), 4),
            (Service::Azure, "1".to_owned(), 100),
            (Service::ThingsBoard, r#"{"ts":1,"values":{"a":1,"b":2,"c":3,"d":4}}"#.to_owned(), 25),
        ] {
            let mut throttle = Throttle::default();
            let start = Instant::now();
            for now in [start, start + Duration::from_secs(1)] {
                assert_eq!((0..200).filter(|_| throttle.admit(service, now, payload.as_bytes())).count(), limit);
            }
        }
    }

    #[test]
    fn default_topics_are_denied() {
        for service in [Service::Aws, Service::Azure, Service::ThingsBoard] {
            let account = Account::new(service, "gateway");
            assert!(!account.allows_message("modbus/meter", b"{}") && !account.allows_filters(&["#"]));
        }
    }
}
