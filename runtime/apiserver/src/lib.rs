//! The Kubernetes API server of a Husk node. It serves the REST API for `kubectl` and other clients over a Unix socket
//! and TCP.
//!
//! * [`RESOURCES`] lists the served resources. The handlers are generic, and this table holds all resource-specific
//!   behaviour.
//! * [`Storage`] stores objects, and [`Memory`] implements it for short-lived nodes. [`Backend`] provides access to
//!   containers.
//! * [`Api`] handles requests, and [`serve`] accepts connections.
//!
//! The component that runs the pods watches [`Objects`] as a kubelet watches its API server, and sees pods being
//! created, modified, marked with a `deletionTimestamp` and deleted. It writes statuses with [`Objects::update`] and
//! completes a graceful deletion with [`Objects::remove`].

mod api;
mod backend;
mod body;
mod budgets;
mod changes;
mod container;
mod create;
mod credentials;
mod delete;
mod discovery;
mod event_correlator;
mod event_record;
mod eviction;
mod exec;
mod health;
mod incoming;
mod lease;
mod logs;
mod memory;
mod namespaces;
mod negotiate;
mod node_object;
mod objects;
mod openapi;
mod patch;
mod protobuf;
mod query;
mod read;
mod resource;
mod resources;
mod respond;
mod route;
mod selection;
mod serve;
mod status;
mod storage;
mod stream;
mod table;
mod timeline;
mod update;
mod websocket;

pub use api::{Api, Device};
pub use backend::{Attached, Backend, BoxFuture, Exit, LogLine, LogSource, Metrics, Streams, Target, TerminalSize};
pub use changes::{Change, Changes, Feed, Watch};
pub use credentials::Credentials;
pub use event_record::{EventTimes, Involved};
pub use health::Check;
pub use memory::Memory;
pub use node_object::NodeFacts;
pub use objects::Objects;
pub use resource::{Column, Door, ListMerge, Reading, Removal, Resource, Strategy, Subresource};
pub use resources::{CONFIG_MAPS, NAMESPACES, NODE_METRICS, NODES, POD_METRICS, PODS, RESOURCES, SECRETS};
pub use resources::{STATIC_POD_UID, node_pod_uid};
pub use respond::{Payload, Response};
pub use serve::{Listener, serve, serve_one};
pub use status::{ApiError, Cause};
pub use storage::{Expected, Key, Page, Scope, Shared, Storage, StorageError, revision_of, set_revision};
