//! The kinds that strict decoding accepts in a manifest.

use super::Struct;

/// An object kind supported in a manifest.
pub(crate) struct Kind {
    /// `apiVersion`.
    pub(crate) api_version: &'static str,
    /// `kind`.
    pub(crate) kind: &'static str,
    /// Schema of the kind.
    pub(crate) object: Struct,
}

/// The kinds that decode to a [`crate::Object`].
pub(crate) static KINDS: [Kind; 8] = [
    Kind { api_version: "v1", kind: "Pod", object: Struct::POD },
    Kind { api_version: "batch/v1", kind: "Job", object: Struct::JOB },
    Kind { api_version: "apps/v1", kind: "Deployment", object: Struct::DEPLOYMENT },
    Kind { api_version: "apps/v1", kind: "ReplicaSet", object: Struct::REPLICA_SET },
    Kind { api_version: "apps/v1", kind: "DaemonSet", object: Struct::DAEMON_SET },
    Kind { api_version: "apps/v1", kind: "StatefulSet", object: Struct::STATEFUL_SET },
    Kind { api_version: "v1", kind: "ConfigMap", object: Struct::CONFIG_MAP },
    Kind { api_version: "v1", kind: "Secret", object: Struct::SECRET },
];

/// The kinds that decode to [`crate::NetworkObjects`].
pub(crate) static NETWORK_KINDS: [Kind; 4] = [
    Kind { api_version: "v1", kind: "Service", object: Struct::SERVICE },
    Kind { api_version: "v1", kind: "Endpoints", object: Struct::ENDPOINTS },
    Kind { api_version: "discovery.k8s.io/v1", kind: "EndpointSlice", object: Struct::ENDPOINT_SLICE },
    Kind { api_version: "networking.k8s.io/v1", kind: "NetworkPolicy", object: Struct::NETWORK_POLICY },
];

/// Returns all supported kinds.
pub(crate) fn all_kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().chain(&NETWORK_KINDS)
}
