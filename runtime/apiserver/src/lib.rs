//! The Kubernetes API of one node: the REST paths that `kubectl` and other clients use, over a Unix socket and TCP.
//!
//! * [`RESOURCES`] lists the served resources. All resources share the same handlers and differ only by their entry.
//! * [`Storage`] holds objects; [`Memory`] is an implementation without a disk. [`Objects`] selects the storage of each
//!   resource.
//! * [`Registry`] creates, updates and deletes objects with defaults and validation. It can be called without a
//!   request.
//! * [`controllers`] finish the deletion of namespaces and maintain disruption budgets and quotas.
//!   They also derive Endpoints, EndpointSlices and load balancer addresses from Services.
//! * [`serve_connections`] serves an [`Api`] over HTTP. A [`Backend`] provides logs, `exec`, `attach` and
//!   port forwarding. [`serve_kubelet`] serves them under the paths of a kubelet.
//!
//! The agent watches [`Objects`] for pods, as a kubelet watches its API server. It writes statuses with
//! [`Objects::update`] and completes a graceful deletion with [`Objects::end`].

#![forbid(unsafe_code)]

mod access;
mod backend;
mod compat;
pub mod controllers;
mod http;
mod manifests;
mod metadata;
mod objects;
mod preparation;
mod quota;
mod registry;
mod resource;
mod resources;
mod size;
mod status;
mod storage;
mod types;
pub mod websocket;

pub use access::authority::Authority;
pub use access::token_file::{ListedToken, TokenFile};
pub use access::tokens::TokenClaims;
pub use backend::{Attached, Backend, BoxFuture, Exit, LogLine, LogSource, Metrics, Streams, Target, TerminalSize};
pub use backend::{NodeUsage, PodUsage, Usage};
#[allow(deprecated)]
pub use compat::*;
pub use http::api::{Api, Check};
pub use http::credentials::Credentials;
pub use http::kubelet::KubeletAccess;
pub use http::respond::{Payload, Response};
pub use http::serve::{Listener, serve_connections, serve_kubelet, serve_one};
pub use http::status_page::Inspector;
pub use http::system_update::SystemUpdates;
pub use manifests::ManifestKinds;
pub use objects::Objects;
pub use objects::event_record::{EventTimes, Involved};
pub use objects::node_object::{NodeCondition, NodeReport, NodeReportOptions};
pub use registry::services::ServiceConfig;
pub use registry::{
    DeleteOptions, Deleted, FieldValidation, ObjectRef, Preconditions, Registry, WriteOptions, Written,
};
pub use resource::{Column, DecodedObject, Endpoint, ListMerge, NodeInfo, Removal, Resource, Strategy, Subresource};
pub use resources::access::SERVICE_ACCOUNTS;
pub use resources::workloads::{
    CONTROLLER_REVISIONS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, JOBS, POD_TEMPLATES, REPLICA_SETS,
    REPLICATION_CONTROLLERS, STATEFUL_SETS,
};
pub use resources::{BUDGETS, COMPOSITE_POD_GROUPS, POD_GROUPS, PRIORITY_CLASSES, RUNTIME_CLASSES};
pub use resources::{CONFIG_MAPS, NAMESPACES, NODE_METRICS, NODES, POD_METRICS, PODS, RESOURCES, SECRETS};
pub use resources::{ENDPOINT_SLICES, ENDPOINTS, NETWORK_POLICIES, SERVICES};
pub use resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES};
pub use resources::{STATIC_POD_UID, node_pod_uid};
pub use status::{ApiError, Cause};
pub use storage::changes::{Change, Changes, Feed, Watch};
pub use storage::memory::Memory;
pub use storage::packed::PackedMemory;
pub use storage::{Expected, Key, Page, Scan, Scope, Shared, Storage, StorageError, revision_of, set_revision};

/// Items for Husk's other crates. They are not covered by the compatibility promise.
#[doc(hidden)]
pub mod internal {
    /// The preparation of a pod's successor.
    pub mod preparation {
        pub use crate::preparation::{Entry, Preparation, Preparer, Stage};
    }

    pub use crate::backend::LogTail;
    pub use crate::controllers::runner::{Controller, Next, Watches, run_controller};
    pub use crate::storage::LAST_APPLIED;
    pub use husk_api::internal::object::Object;

    pub use crate::http::backup::{Backups, Claims, Existing, set_backups};
    pub use crate::http::bind::listen;
    pub use crate::http::boards::add_board;
    pub use crate::http::exposition::{Exposition, Family, Sample};
    pub use crate::http::kubelet::device::{Restart, Restarter, set_restarter};
    pub use crate::http::protobuf::responses::{protobuf_event, protobuf_response};
    pub use crate::http::proxy::scrape::scrape_pods;
    pub use crate::http::uploads::{BundleAction, BundleCommand, Upload, UploadKind, Uploads, set_uploads};
    pub use crate::objects::extended_resources::extended_resources;
    pub use crate::objects::node_object::ACKNOWLEDGE_LOSS;
    pub use crate::registry::Stored;
    pub use crate::resources::pods::mirrors::static_pod_uid;
    pub use crate::resources::versions::{is_alias, to_stored_version};
    pub use crate::storage::packed::evicting_memory;
    pub use crate::storage::{Snapshot, Update, load, not_readable, parsed, parsed_with_status};
}
