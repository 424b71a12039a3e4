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
pub mod controllers;
mod http;
mod manifests;
mod metadata;
mod objects;
pub mod preparation;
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
pub use backend::{
    Attached, Backend, BoxFuture, Exit, LogLine, LogSource, LogTail, Metrics, NodeUsage, PodUsage, Streams, Target,
    TerminalSize, Usage,
};
pub use controllers::runner::{Controller, Next, Watches, run_controller};
pub use http::api::{Api, Check};
pub use http::backup::{Backups, Claims, Existing, set_backups};
pub use http::bind::listen;
pub use http::boards::add_board;
pub use http::credentials::Credentials;
pub use http::exposition::{Exposition, Family, Sample};
pub use http::kubelet::KubeletAccess;
pub use http::kubelet::device::{Restart, Restarter, set_restarter};
pub use http::protobuf::responses::{protobuf_event, protobuf_response};
pub use http::proxy::scrape::scrape_pods;
pub use http::respond::{Payload, Response};
pub use http::serve::{Listener, serve_connections, serve_kubelet, serve_one};
pub use http::status_page::Inspector;
pub use http::system_update::SystemUpdates;
pub use http::uploads::{BundleAction, BundleCommand, Upload, UploadKind, Uploads, set_uploads};
pub use husk_api::object::Object;
pub use manifests::ManifestKinds;
pub use objects::Objects;
pub use objects::event_record::{EventTimes, Involved};
pub use objects::extended_resources::extended_resources;
pub use objects::node_object::{ACKNOWLEDGE_LOSS, NodeCondition, NodeReport, NodeReportOptions};
pub use registry::services::ServiceConfig;
pub use registry::{
    DeleteOptions, Deleted, FieldValidation, ObjectRef, Preconditions, Registry, Stored, WriteOptions, Written,
};
pub use resource::{Column, DecodedObject, Endpoint, ListMerge, NodeInfo, Removal, Resource, Strategy, Subresource};
pub use resources::access::SERVICE_ACCOUNTS;
pub use resources::pods::mirrors::static_pod_uid;
pub use resources::versions::{is_alias, to_stored_version};
pub use resources::workloads::{
    CONTROLLER_REVISIONS, CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, JOBS, POD_TEMPLATES, REPLICA_SETS,
    REPLICATION_CONTROLLERS, STATEFUL_SETS,
};
pub use resources::{
    BUDGETS, COMPOSITE_POD_GROUPS, CONFIG_MAPS, ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, NETWORK_POLICIES, NODE_METRICS,
    NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, POD_GROUPS, POD_METRICS, PODS, PRIORITY_CLASSES, RESOURCES,
    RUNTIME_CLASSES, SECRETS, SERVICES, STATIC_POD_UID, STORAGE_CLASSES, node_pod_uid,
};
pub use status::{ApiError, Cause};
pub use storage::changes::{Change, Feed, Watch};
pub use storage::memory::Memory;
pub use storage::{
    Expected, Key, LAST_APPLIED, Page, Scope, Shared, Snapshot, Storage, StorageError, Update, load, not_readable,
    parsed, parsed_with_status, revision_of, set_revision,
};
