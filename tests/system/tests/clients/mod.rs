//! End-to-end tests with unmodified Kubernetes clients other than `kubectl`, and with image tools. Each test runs in
//! its own network namespace, so that a client can reach only the test's servers.

mod bad_link;
mod cluster;
mod helm;
mod images;
mod k9s;
mod python;
mod scrapers;
