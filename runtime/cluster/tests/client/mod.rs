//! Tests of the client and the watcher against a scripted server, and of the files that configure them.

mod addresses;
mod connections;
mod files;
mod protobuf;
mod server;
mod watches;
