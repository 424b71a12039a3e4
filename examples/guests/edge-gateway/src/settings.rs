//! Settings from environment variables.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use guest_support::{duration, net};

pub(crate) const USAGE: &str = "\
usage: edge-gateway calibrate | ship | run | tail      configured by environment variables:
  SENSOR=bus0                     i2c.husk.dev/bus0, which the container claims
  ADDRESS=72                      I2C address of the sensor, 72 to 79
  RELAY=relay-1                   gpio.husk.dev/relay-1, which the container claims
  ON_ABOVE=26 OFF_BELOW=24        degrees Celsius
  PERIOD=1s                       interval between readings
  PORT=8080                       port for /healthz and /metrics
  CALIBRATION=/calibration        directory in which `calibrate` stores the offset
  REFERENCE=                      true temperature during `calibrate`, if known
  SAMPLES=5                       number of samples that `calibrate` takes
  SPOOL=/spool                    directory that passes readings from `run` to `ship`
  DATA=/data                      directory to which `ship` writes the readings
  FILE_BYTES=65536 FILES=4        maximum size and number of the files
`ship` publishes to an MQTT broker instead of writing those files if MQTT_URL is set:
  MQTT_URL=                       mqtt://HOST[:1883], or mqtts://HOST[:8883] with edge-gateway-tls
  MQTT_CLIENT_ID=$HOSTNAME        must be unique among the clients of the broker
  MQTT_TOPIC=husk/ID/readings     ID is the client identifier
  MQTT_USERNAME= MQTT_PASSWORD=   credentials, if the broker requires them
  MQTT_CA_FILE=                   PEM file with the trusted certificates; required for mqtts
  MQTT_CERT_FILE= MQTT_KEY_FILE=  PEM files with a client certificate and its key
  MQTT_KEEP_ALIVE=30s             time without a response from the broker after which `ship` reconnects
  MQTT_MAX_BACKOFF=30s            maximum delay between connection attempts
  OUTBOX_BYTES=524288             maximum size of the unacknowledged readings in DATA/outbox";

/// The settings from the environment, with defaults for unset variables.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Settings {
    pub(crate) sensor: String,
    pub(crate) address: u8,
    pub(crate) relay: String,
    pub(crate) on_above: f32,
    pub(crate) off_below: f32,
    pub(crate) period: Duration,
    pub(crate) port: u16,
    pub(crate) calibration: PathBuf,
    pub(crate) reference: Option<f32>,
    pub(crate) samples: u32,
    pub(crate) spool: PathBuf,
    pub(crate) data: PathBuf,
    pub(crate) file_bytes: u64,
    pub(crate) files: u32,
    pub(crate) outbox_bytes: u64,
    pub(crate) broker: Option<Broker>,
}

/// The settings of the connection to an MQTT broker.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Broker {
    pub(crate) url: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) client_id: String,
    pub(crate) topic: String,
    pub(crate) username: String,
    pub(crate) password: String,
    pub(crate) keep_alive: Duration,
    pub(crate) max_backoff: Duration,
}

/// The PEM files that configure TLS.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsFiles {
    /// The certificates of the trusted authorities.
    pub ca: PathBuf,
    /// The client's certificate chain and its private key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Broker {
    /// Reads the `MQTT_` variables. `text` returns the value of a variable, or else the given default.
    fn read(text: &dyn Fn(&str, &str) -> String) -> Result<Option<Self>, String> {
        let url = text("MQTT_URL", "");
        // Checked first, so that no message contains a password.
        reject_if(url.contains('@'), "MQTT_URL: must not contain credentials; use MQTT_USERNAME and MQTT_PASSWORD")?;
        let invalid = || format!("MQTT_URL: '{url}' is not a valid URL; use mqtt://HOST[:PORT] or mqtts://HOST[:PORT]");
        let (is_tls, authority) = match url.split_once("://") {
            None if url.is_empty() => return Ok(None),
            Some(("mqtt", rest)) => (false, rest),
            Some(("mqtts", rest)) => (true, rest),
            _ => return Err(invalid()),
        };
        let (host, port) = net::split_authority(authority.trim_end_matches('/')).ok_or_else(invalid)?;
        let file = |name| Some(text(name, "")).filter(|path| !path.is_empty()).map(PathBuf::from);
        let identity = match (file("MQTT_CERT_FILE"), file("MQTT_KEY_FILE")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err("MQTT_CERT_FILE and MQTT_KEY_FILE: only one is set; set both or neither".into()),
        };
        let tls = match (is_tls, file("MQTT_CA_FILE")) {
            (true, Some(ca)) => Some(TlsFiles { ca, identity }),
            (true, None) => return Err("MQTT_CA_FILE: required for mqtts; mount the certificate of the CA".into()),
            (false, None) if identity.is_none() => None,
            (false, _) => return Err("MQTT_URL: MQTT_CA_FILE and MQTT_CERT_FILE need TLS; use mqtts://".into()),
        };
        let time = |name| duration::parse(&text(name, "30s")).map_err(|error| format!("{name}: {error}"));
        let client_id = text("MQTT_CLIENT_ID", &text("HOSTNAME", "edge-gateway"));
        let broker = Self {
            host: host.to_owned(),
            port: port.unwrap_or(if is_tls { 8883 } else { 1883 }),
            url: url.clone(),
            tls,
            topic: text("MQTT_TOPIC", &format!("husk/{client_id}/readings")),
            client_id,
            username: text("MQTT_USERNAME", "").trim_end_matches(['\r', '\n']).to_owned(),
            password: text("MQTT_PASSWORD", "").trim_end_matches(['\r', '\n']).to_owned(),
            keep_alive: time("MQTT_KEEP_ALIVE")?,
            max_backoff: time("MQTT_MAX_BACKOFF")?,
        };
        reject_if(broker.topic.contains(['+', '#']), "MQTT_TOPIC: must not contain the wildcards + and #")?;
        reject_if(broker.username.is_empty() && !broker.password.is_empty(), "MQTT_PASSWORD: needs MQTT_USERNAME")?;
        reject_if(
            [&broker.client_id, &broker.topic, &broker.username, &broker.password]
                .iter()
                .any(|text| text.len() > 65535),
            "MQTT_CLIENT_ID, MQTT_TOPIC, MQTT_USERNAME and MQTT_PASSWORD: each must be at most 65535 bytes",
        )?;
        reject_if(!(1..65535).contains(&broker.keep_alive.as_secs()), "MQTT_KEEP_ALIVE: must be from 1s to 18h")?;
        reject_if(
            !(100..=86_400_000).contains(&broker.max_backoff.as_millis()),
            "MQTT_MAX_BACKOFF: must be from 100ms to 24h",
        )?;
        Ok(Some(broker))
    }
}

impl Settings {
    /// Reads the settings, using the given function to look up each variable.
    pub(crate) fn read(lookup: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let text = |name: &str, default: &str| {
            lookup(name).filter(|value| !value.is_empty()).unwrap_or_else(|| default.into())
        };
        let settings = Self {
            sensor: text("SENSOR", "bus0"),
            address: parse("ADDRESS", &text("ADDRESS", "72"))?,
            relay: text("RELAY", "relay-1"),
            on_above: parse("ON_ABOVE", &text("ON_ABOVE", "26"))?,
            off_below: parse("OFF_BELOW", &text("OFF_BELOW", "24"))?,
            period: duration::parse(&text("PERIOD", "1s")).map_err(|error| format!("PERIOD: {error}"))?,
            port: parse("PORT", &text("PORT", "8080"))?,
            calibration: text("CALIBRATION", "/calibration").into(),
            reference: match text("REFERENCE", "").as_str() {
                "" => None,
                value => Some(parse("REFERENCE", value)?),
            },
            samples: parse("SAMPLES", &text("SAMPLES", "5"))?,
            spool: text("SPOOL", "/spool").into(),
            data: text("DATA", "/data").into(),
            file_bytes: parse("FILE_BYTES", &text("FILE_BYTES", "65536"))?,
            files: parse("FILES", &text("FILES", "4"))?,
            outbox_bytes: parse("OUTBOX_BYTES", &text("OUTBOX_BYTES", "524288"))?,
            broker: Broker::read(&text)?,
        };
        reject_if(settings.outbox_bytes < 1024, "OUTBOX_BYTES: must be at least 1024")?;
        reject_if(!(72..=79).contains(&settings.address), "ADDRESS: must be from 72 to 79")?;
        reject_if(
            settings.on_above <= settings.off_below,
            "ON_ABOVE must be greater than OFF_BELOW, or the relay chatters",
        )?;
        reject_if(settings.period < Duration::from_millis(10), "PERIOD: must be at least 10ms")?;
        reject_if(settings.samples == 0, "SAMPLES: at least one is needed")?;
        reject_if(
            settings.files == 0 || settings.file_bytes == 0,
            "FILES and FILE_BYTES: both must be greater than 0",
        )?;
        Ok(settings)
    }
}

fn reject_if(is_invalid: bool, message: &str) -> Result<(), String> {
    if is_invalid { Err(message.to_owned()) } else { Ok(()) }
}

fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{name}: '{text}': {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the settings from a list of variables. The first entry for a name applies.
    fn read(set: &[(&str, &str)]) -> Result<Settings, String> {
        Settings::read(|name| set.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn broker_settings_have_defaults_and_are_validated() {
        assert_eq!(read(&[]).expect("valid").broker, None);
        let settings = read(&[("MQTT_URL", "mqtts://[::1]"), ("MQTT_CA_FILE", "/ca"), ("HOSTNAME", "a")]);
        let broker = settings.expect("valid").broker.expect("a broker");
        assert_eq!((broker.host.as_str(), broker.port, broker.topic.as_str()), ("::1", 8883, "husk/a/readings"));
        for (name, value, named) in [
            ("MQTT_URL", "localhost:1883", "MQTT_URL"),
            ("MQTT_URL", "mqtt://localhost/topic", "MQTT_URL"),
            ("MQTT_URL", "mqtt://me:secret@localhost", "MQTT_PASSWORD"),
            ("MQTT_URL", "mqtts://localhost", "MQTT_CA_FILE"),
            ("MQTT_CA_FILE", "/ca", "mqtts"),
            ("MQTT_KEY_FILE", "/key", "MQTT_CERT_FILE"),
            ("MQTT_TOPIC", "a/#", "MQTT_TOPIC"),
            ("MQTT_PASSWORD", "secret", "MQTT_USERNAME"),
            ("MQTT_KEEP_ALIVE", "0", "MQTT_KEEP_ALIVE"),
        ] {
            let error = read(&[(name, value), ("MQTT_URL", "mqtt://localhost")]).expect_err(value);
            assert!(error.contains(named) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn errors_name_the_invalid_variable() {
        assert_eq!(read(&[]).expect("usual").on_above, 26.0);
        assert_eq!(read(&[("REFERENCE", "20.5"), ("PERIOD", "")]).expect("valid").reference, Some(20.5));
        for (name, value) in [
            ("ADDRESS", "0x48"),
            ("ADDRESS", "80"),
            ("ON_ABOVE", "24"),
            ("ON_ABOVE", "hot"),
            ("PERIOD", "1ms"),
            ("SAMPLES", "0"),
            ("FILES", "0"),
            ("PORT", "65536"),
        ] {
            let error = read(&[(name, value)]).expect_err(value);
            assert!(error.contains(name), "{error}");
        }
    }
}
