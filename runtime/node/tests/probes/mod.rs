//! Integration tests for the probes and hooks of real pods, against real listeners.

mod concurrency;
mod connections;
mod grpc;
mod http;
mod metrics;
mod node;
mod tcp;
