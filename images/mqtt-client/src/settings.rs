//! The client's settings in environment variables. An empty variable counts as unset.

use guest_support::size;

use crate::Options;
use crate::client::trim;
use crate::link::Address;

/// A function that returns the value of an environment variable.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// An environment variable with an invalid value. The message omits the value, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error("the variable {name} is invalid: set it to {expected}")]
pub struct Error {
    /// The name of the variable.
    pub name: &'static str,
    /// A description of its valid values.
    pub expected: &'static str,
}

/// Returns the value of a variable, or `default` if it is unset. A value from a file loses its final line break.
pub fn get(variables: Variables<'_>, name: &str, default: &str) -> String {
    variables(name).as_deref().map(trim).filter(|text| !text.is_empty()).unwrap_or(default).to_owned()
}

/// Returns the path for [`Client::with_password_file`](crate::Client::with_password_file).
pub fn password_file(variables: Variables<'_>, options: &Options) -> Result<Option<String>, Error> {
    let path = Some(get(variables, "MQTT_PASSWORD_FILE", "")).filter(|path| !path.is_empty());
    if path.is_some() && (options.username.is_empty() || !options.password.is_empty()) {
        return Err(Error {
            name: "MQTT_PASSWORD_FILE",
            expected: "a file only with MQTT_USERNAME and without MQTT_PASSWORD",
        });
    }
    Ok(path)
}

/// Returns the broker's address and the client's options. `program` is the client ID of last resort.
pub fn connection(variables: Variables<'_>, program: &str) -> Result<(Address, Options), Error> {
    let get = |name, default: &str| get(variables, name, default);
    let invalid = |name, expected| Error { name, expected };

    let broker = broker(&get("MQTT_URL", "mqtt://mqtt-bridge"), &get("HUSK_TLS", ""))?;

    let buffer_bytes = size::parse_whole(&get("BUFFER_BYTES", "1Mi")).filter(|bytes| (1024..=1 << 30).contains(bytes));
    let options = Options {
        client_id: get("MQTT_CLIENT_ID", &get("HOSTNAME", program)),
        username: get("MQTT_USERNAME", ""),
        password: get("MQTT_PASSWORD", ""),
        buffer_bytes: buffer_bytes
            .ok_or(invalid("BUFFER_BYTES", "a number from 1024 to 1073741824, which can end in Ki or Mi"))?
            as usize,
    };
    if options.username.is_empty() && !options.password.is_empty() {
        return Err(invalid("MQTT_USERNAME", "the user that MQTT_PASSWORD belongs to"));
    }
    Ok((broker, options))
}

/// Returns the topic prefix in the variable `name`, without a final slash.
pub fn topic_prefix(variables: Variables<'_>, name: &'static str, default: &str) -> Result<String, Error> {
    let prefix = get(variables, name, default).trim_end_matches('/').to_owned();
    if prefix.len() > 256 || prefix.contains(|c: char| c.is_control() || "+#".contains(c)) {
        return Err(Error { name, expected: "a topic of at most 256 bytes, without + and #" });
    }
    Ok(prefix)
}

/// Parses the broker's URL. An `mqtts` URL must be among `tls`, the destinations to which the node speaks TLS.
fn broker(url: &str, tls: &str) -> Result<Address, Error> {
    let invalid = |expected| Error { name: "MQTT_URL", expected };
    let url = url.trim().to_ascii_lowercase();
    let (scheme, authority) = url.split_once("://").unwrap_or(("mqtt", &url));
    let authority = authority.trim_end_matches('/');

    if matches!(scheme, "mqtts" | "ssl" | "tls" | "mqtt+ssl") {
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

    let address = Address::parse(authority, 1883).filter(|_| matches!(scheme, "mqtt" | "tcp"));
    address.ok_or(invalid("mqtt://HOST[:PORT] or mqtts://HOST[:PORT]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_from_files_are_trimmed() {
        assert_eq!(get(&|_| Some("\u{feff}pass word \r\n".into()), "MQTT_PASSWORD", ""), "pass word ");
    }

    #[test]
    fn habitual_urls_are_accepted() {
        for url in ["TCP://broker:1883/", "broker:1883", "broker"] {
            assert_eq!(broker(url, "").ok(), Address::parse("broker", 1883), "{url}");
        }
        assert!(["ssl://broker", "ws://broker", "mqtt://"].iter().all(|url| broker(url, "").is_err()));
    }

    #[test]
    fn tls_broker_must_be_declared() {
        let tls = "other:443,broker.example.com:8883";
        assert!(broker("mqtts://Broker.example.com.", tls).is_ok());
        assert!(broker("mqtts://broker.example.com:443", tls).is_err());
    }
}
