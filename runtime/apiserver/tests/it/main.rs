//! The API over real sockets: with a plain HTTP client, and with the real `kubectl`.

mod bad_input;
mod changes;
mod client;
mod deletion;
mod endpoints;
mod kubectl;
mod kubectl_pods;
mod kubectl_services;
mod objects;
mod port_forward;
mod processes;
mod registry;
mod server;
mod services;
mod streams;
mod until;
mod watches;
mod workloads;
