//! The broker that `MQTT_URL` names.

use std::net::{SocketAddr, ToSocketAddrs};
use std::{env, fmt, io};

/// The broker's host and port, as `HOST:PORT`.
pub struct Broker(String);

impl Broker {
    /// Reads `MQTT_URL`. For `mqtts://`, also checks that the node will add TLS.
    pub fn from_env() -> Result<Self, String> {
        let url = env::var("MQTT_URL").unwrap_or_default();
        let invalid = || "MQTT_URL is not valid; use mqtt://HOST:PORT or mqtts://HOST:PORT".to_owned();
        let (scheme, broker) = url.split_once("://").ok_or_else(invalid)?;
        let (host, port) = broker.rsplit_once(':').ok_or_else(invalid)?;
        if !matches!(scheme, "mqtt" | "mqtts") || host.is_empty() || host.contains('@') || port.parse::<u16>().is_err()
        {
            return Err(invalid());
        }

        // Husk sets HUSK_TLS to the destinations in the annotation.
        let declared = env::var("HUSK_TLS").unwrap_or_default();
        if scheme == "mqtts" && !declared.split(',').any(|entry| entry.eq_ignore_ascii_case(broker)) {
            return Err(format!("{url} would not be encrypted; add {broker} to the pod's annotation husk.dev/tls"));
        }
        Ok(Self(broker.into()))
    }

    /// Resolves the name. If it has several addresses, successive attempts use each in turn.
    ///
    /// Never pass a name to tokio: it resolves names on a second thread, which panics in a guest. The lookup of `std`
    /// works, but other tasks pause until it returns.
    pub fn resolve(&self, attempt: usize) -> io::Result<SocketAddr> {
        let addresses: Vec<_> = self.0.to_socket_addrs()?.collect();
        let index = attempt.checked_rem(addresses.len()).ok_or_else(|| io::Error::other("the name has no address"))?;
        Ok(addresses[index])
    }
}

impl fmt::Display for Broker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
