//! Code shared by the example guests.

#[doc(hidden)]
pub mod alarm;
pub mod duration;
#[doc(hidden)]
pub mod duties;
pub mod http;
pub mod net;
pub mod node;
pub mod server;
#[doc(hidden)]
pub mod size;
