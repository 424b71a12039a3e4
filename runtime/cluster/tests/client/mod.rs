//! Tests of the client and the watcher against a scripted server, and of the files that configure them.

mod connections;
mod files;
mod server;
mod watches;
