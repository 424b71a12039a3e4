//! The value of the flag `--listen`.

use std::net::{Ipv4Addr, SocketAddr};

/// Parses `IP:PORT` or `localhost:PORT`.
pub(crate) fn parse(text: &str) -> Result<SocketAddr, &'static str> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => port.parse::<u16>().ok().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        None => text.parse().ok(),
    };
    address.ok_or("expected IP:PORT, such as 127.0.0.1:8001 or [::1]:8001")
}
