//! The MQTT peers of a gateway: a publisher, a recording proxy, and mocks of cloud services.

mod cloud;
mod packet;
mod publisher;
mod service;
mod witness;

pub use self::cloud::{Cloud, Record, ServerFiles};
pub use self::publisher::Publisher;
pub use self::service::{Account, Service};
pub use self::witness::Witness;
