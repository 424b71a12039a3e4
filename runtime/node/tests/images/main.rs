//! Integration tests for images on the node.

mod layout;
mod pods;
mod store;
mod support;
