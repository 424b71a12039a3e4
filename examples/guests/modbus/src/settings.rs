//! The settings in environment variables, which do not change while the container runs.

use std::net::SocketAddr;
use std::time::Duration;

use guest_support::duration;

use crate::link::Address;
use crate::mqtt;

/// An environment variable with an invalid value. The message omits the value, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("the variable {name} is invalid: set it to {expected}")]
pub(crate) struct Error {
    name: &'static str,
    expected: &'static str,
}

/// The destination of the readings.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Output {
    Mqtt,
    Stdout,
}

pub(crate) struct Settings {
    pub(crate) map_file: String,
    pub(crate) listen: SocketAddr,
    pub(crate) output: Output,
    pub(crate) broker: Address,
    pub(crate) mqtt: mqtt::Options,
    pub(crate) topic_prefix: String,
    pub(crate) max_write_age: Duration,
}

impl Settings {
    /// Reads the settings. An empty variable counts as unset.
    pub(crate) fn from_variables(variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let get = |name, default: &str| variable(name).filter(|text| !text.is_empty()).unwrap_or(default.to_owned());
        let invalid = |name, expected| Error { name, expected };

        let output = match get("OUTPUT", "mqtt").as_str() {
            "mqtt" => Output::Mqtt,
            "stdout" => Output::Stdout,
            _ => return Err(invalid("OUTPUT", "mqtt or stdout")),
        };

        let broker = broker(&get("MQTT_URL", "mqtt://mqtt-bridge"), &get("HUSK_TLS", ""))?;

        let topic_prefix = get("MQTT_TOPIC_PREFIX", "modbus").trim_end_matches('/').to_owned();
        if topic_prefix.len() > 256 || topic_prefix.contains(|c: char| c.is_control() || "+#".contains(c)) {
            return Err(invalid("MQTT_TOPIC_PREFIX", "a topic of at most 256 bytes, without + and #"));
        }

        let buffer_bytes = get("BUFFER_BYTES", "1048576").parse().ok().filter(|bytes| (1024..=1 << 30).contains(bytes));
        let mqtt = mqtt::Options {
            client_id: get("MQTT_CLIENT_ID", &get("HOSTNAME", "modbus")),
            username: get("MQTT_USERNAME", ""),
            password: get("MQTT_PASSWORD", ""),
            buffer_bytes: buffer_bytes.ok_or(invalid("BUFFER_BYTES", "a number from 1024 to 1073741824"))?,
        };
        if mqtt.username.is_empty() && !mqtt.password.is_empty() {
            return Err(invalid("MQTT_USERNAME", "the user that MQTT_PASSWORD belongs to"));
        }

        let listen = get("LISTEN", "0.0.0.0:9502").parse().ok();
        let age = duration::parse(&get("MAX_WRITE_AGE", "10s")).ok().filter(|age| (1..=3600).contains(&age.as_secs()));
        Ok(Self {
            map_file: get("MAP_FILE", "/etc/modbus/map.yaml"),
            listen: listen.ok_or(invalid("LISTEN", "an address and a port, such as 0.0.0.0:9502"))?,
            output,
            broker,
            mqtt,
            topic_prefix,
            max_write_age: age.ok_or(invalid("MAX_WRITE_AGE", "a duration from 1s to 1h"))?,
        })
    }
}

/// Parses the broker's URL. An `mqtts` URL must be among `tls`, the destinations to which the node speaks TLS.
fn broker(url: &str, tls: &str) -> Result<Address, Error> {
    let invalid = |expected| Error { name: "MQTT_URL", expected };
    let url = url.trim_end_matches('/');

    if let Some(authority) = url.strip_prefix("mqtts://") {
        // The node lists names without a final dot.
        let is_declared = |wanted: &Address| {
            let mut declared = tls.split(',').filter_map(|each| Address::parse(each, 8883));
            declared.any(|each| {
                each.port == wanted.port && each.host.eq_ignore_ascii_case(wanted.host.trim_end_matches('.'))
            })
        };
        let found = Address::parse(authority, 8883).filter(is_declared);
        return found.ok_or(invalid("a host and port that the pod's annotation husk.dev/tls declares"));
    }

    let address = url.strip_prefix("mqtt://").and_then(|authority| Address::parse(authority, 1883));
    address.ok_or(invalid("mqtt://HOST[:PORT] or mqtts://HOST[:PORT]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_broker_must_be_declared() {
        let tls = "other:443,broker.example.com:8883";
        assert!(broker("mqtts://Broker.example.com.", tls).is_ok());
        assert!(broker("mqtts://broker.example.com:443", tls).is_err());
    }

    #[test]
    fn invalid_variable_is_named() {
        for (name, value) in [
            ("OUTPUT", "file"),
            ("MQTT_URL", "mqtts://broker"),
            ("MQTT_URL", "mqtt://user:secret@broker"),
            ("MQTT_PASSWORD", "secret"),
            ("MQTT_TOPIC_PREFIX", "site/#"),
            ("BUFFER_BYTES", "1Mi"),
            ("LISTEN", "80"),
            ("MAX_WRITE_AGE", "0"),
        ] {
            let settings = Settings::from_variables(&|wanted| (wanted == name).then(|| value.to_owned()));
            let message = settings.err().expect(name).to_string();
            assert!(message.contains(name) && !message.contains("secret"), "{message}");
        }
    }
}
