//! Accepts TLS connections, for the kubelet API and the relay.

pub(crate) mod pending;
pub(crate) mod socket;
pub(crate) mod throttle;
pub(crate) mod tls;
