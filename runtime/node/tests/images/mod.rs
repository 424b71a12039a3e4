//! Integration tests for images on the node.

mod layout;
mod pods;
mod stop_signal;
mod store;
mod support;
