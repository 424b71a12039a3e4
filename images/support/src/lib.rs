//! Code shared by the example guests.

pub mod alarm;
pub mod duration;
pub mod duties;
pub mod http;
pub mod net;
pub mod node;
pub mod server;
pub mod size;
