//! End-to-end tests of the TLS that the node speaks for pods. Each runs in its own network namespace.

mod credentials;
mod destinations;
mod servers;
mod streams;
