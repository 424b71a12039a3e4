//! The API over real sockets: with a plain HTTP client, and with the real `kubectl`.

mod access;
mod bad_input;
mod changes;
mod client;
mod conventions;
mod cost;
mod deletion;
mod endpoints;
mod events;
mod kubectl;
mod kubectl_pods;
mod kubectl_services;
mod objects;
mod owners;
mod placement;
mod port_forward;
mod processes;
mod registry;
mod schemas;
mod server;
mod services;
mod storage;
mod streams;
mod until;
mod watches;
mod workloads;
