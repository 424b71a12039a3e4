//! The HTTP layer: connections, routing, content negotiation, and one handler for each verb.

pub(crate) mod api;
mod body;
mod container;
pub(crate) mod credentials;
mod discovery;
mod dispatch;
mod exec;
mod health;
mod logs;
mod metrics;
mod negotiate;
mod openapi;
mod port_forward;
mod protobuf;
mod query;
mod read;
mod request;
pub(crate) mod respond;
mod route;
mod scale;
mod selection;
pub(crate) mod serve;
mod stream;
mod table;
mod timeline;
mod upgrade;
mod write;
