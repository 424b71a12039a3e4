//! The settings in environment variables, which do not change while the container runs.

use std::net::SocketAddr;
use std::time::Duration;

use guest_support::duration;
use mqtt_client::link::Address;
use mqtt_client::settings::{self, Error};

use crate::message::Format;
use crate::topics::Topics;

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
    pub(crate) mqtt: mqtt_client::Options,
    pub(crate) password_file: Option<String>,
    pub(crate) topics: Topics,
    pub(crate) format: Format,
    pub(crate) node: Option<String>,
    pub(crate) state_dir: String,
    pub(crate) max_write_age: Duration,
}

impl Settings {
    /// Reads the settings. An empty variable counts as unset.
    pub(crate) fn from_variables(variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let get = |name, default: &str| settings::get(variable, name, default);
        let invalid = |name, expected| Error { name, expected };

        let output = match get("OUTPUT", "mqtt").as_str() {
            "mqtt" => Output::Mqtt,
            "stdout" => Output::Stdout,
            _ => return Err(invalid("OUTPUT", "mqtt or stdout")),
        };

        let (broker, mqtt) = settings::connection(variable, "modbus")?;
        let password_file = settings::password_file(variable, &mqtt)?;
        let node = Some(get("NODE_NAME", "")).filter(|name| !name.is_empty());
        let topics = Topics::from_variables(variable, node.as_deref())?;

        let format = match get("PAYLOAD_FORMAT", "json").as_str() {
            "json" => Format::Json,
            "thingsboard" => Format::ThingsBoard,
            "thingsboard-gateway" => Format::ThingsBoardGateway,
            _ => return Err(invalid("PAYLOAD_FORMAT", "json, thingsboard or thingsboard-gateway")),
        };

        let listen = get("LISTEN", "0.0.0.0:9502").parse().ok();
        let age = duration::parse(&get("MAX_WRITE_AGE", "10s")).ok().filter(|age| (1..=3600).contains(&age.as_secs()));
        Ok(Self {
            map_file: get("MAP_FILE", "/etc/modbus/map.yaml"),
            listen: listen.ok_or(invalid("LISTEN", "an address and a port, such as 0.0.0.0:9502"))?,
            output,
            broker,
            mqtt,
            password_file,
            topics,
            format,
            node,
            state_dir: get("STATE_DIR", "/var/lib/modbus"),
            max_write_age: age.ok_or(invalid("MAX_WRITE_AGE", "a duration from 1s to 1h"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_variable_is_named() {
        for (name, value) in [
            ("OUTPUT", "file"),
            ("MQTT_URL", "mqtts://broker"),
            ("MQTT_URL", "mqtt://user:secret@broker"),
            ("MQTT_PASSWORD", "secret"),
            ("MQTT_TOPIC_PREFIX", "site/#"),
            ("BUFFER_BYTES", "many"),
            ("MQTT_PASSWORD_FILE", "/secret"),
            ("MQTT_TOPIC", "{node}/a"),
            ("MQTT_RESULT_TOPIC", "a/+"),
            ("MQTT_COMMAND_TOPIC", "a/b{device}"),
            ("MQTT_COMMAND_TOPIC", "modbus/#"),
            ("PAYLOAD_FORMAT", "xml"),
            ("LISTEN", "80"),
            ("MAX_WRITE_AGE", "0"),
        ] {
            let settings = Settings::from_variables(&|wanted| (wanted == name).then(|| value.to_owned()));
            let message = settings.err().expect(name).to_string();
            assert!(message.contains(name) && !message.contains("secret"), "{message}");
        }
    }
}
