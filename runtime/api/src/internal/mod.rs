//! Items for Husk's other crates. They are not covered by the compatibility promise.

mod board;
pub mod bundle;
pub mod go_json;
pub mod health;
pub mod modules;
pub mod node_marks;
pub mod object;
pub mod placeholder;

pub use self::board::parse_board_settings;
pub use crate::containers::{TLS_ANNOTATION, unused_volumes};
pub use crate::defaults::{default_claim_json, default_pod_spec, default_service_json};
pub use crate::env::origins::{EnvOrigin, env_origins, visit_env_values};
pub use crate::gates::drop_disabled_in_spec;
pub use crate::placement::selector;
pub use crate::raw::{review_pod, text_json_of_yaml};
pub use crate::rollout::RolloutLimits;
pub use crate::settings::spelling::{Ambiguity, Spelling};
pub use crate::suggest::nearest;
pub use crate::typed::normalize;
pub use crate::workload_name::workload_name;

/// Parsing of JSON that may be nested more deeply than `serde_json` accepts.
pub mod deep_json {
    pub use crate::deep_json::*;
}

/// Accessors for objects in JSON form.
pub mod json {
    pub use crate::untyped::*;
}

/// Warnings about `husk.dev/` keys.
pub mod keys {
    pub use crate::keys::*;
}

/// The projected files that a node cannot provide.
pub mod missing_files {
    pub use crate::missing_files::*;
}

/// Mistakes for which a new object is refused.
pub mod mistakes {
    pub use crate::mistakes::*;
}

/// The annotations and records of the trial of pods.
pub mod trial {
    pub use crate::trial::*;
}

/// Warnings about valid objects: those that kube-apiserver returns, and Husk's own about rollouts.
pub mod warnings {
    pub use crate::manifest::rollouts::blocked_rollouts;
    pub use crate::manifest::warnings::for_manifest;
    pub use crate::validate::warnings::for_write;
}

/// The generated description of the Kubernetes types.
pub mod schema {
    pub use crate::schema::{Container, Field, Item, PatchStrategy, Presence, Rule, Struct, Tag};
}

/// Typed views, which read the fields of an object from a JSON tree or from its encoded bytes.
pub mod view {
    pub use crate::view::*;
}
