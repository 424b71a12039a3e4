//! Code shared by the example guests.

pub mod duration;
pub mod http;
pub mod net;
pub mod node;
pub mod server;
