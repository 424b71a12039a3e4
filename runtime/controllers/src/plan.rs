//! The input and the output of one reconciliation.

use husk_api::view;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

/// A kind of object, identified by its `apiVersion` and `kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind {
    /// Group and version, such as `apps/v1`.
    pub api_version: &'static str,
    /// Name of the kind, such as `Deployment`.
    pub name: &'static str,
}

impl Kind {
    /// Returns the kind of a `k8s_openapi` type.
    pub const fn of<T: k8s_openapi::Resource>() -> Self {
        Self { api_version: T::API_VERSION, name: T::KIND }
    }
}

/// The circumstances of one reconciliation.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Wall-clock time. It can jump in both directions between two calls.
    pub now: Timestamp,
    /// The API server's message, if it rejected the last [`Write::Create`] for this object. While it is set, creation
    /// is in back-off: the controller must plan no `Create`, and reports the message in the status.
    pub create_error: Option<&'a str>,
}

/// One incarnation of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Kind of the object.
    pub kind: Kind,
    /// Namespace, or empty for a cluster-scoped object.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// The write fails if the object has another uid.
    pub uid: String,
}

impl Target {
    /// Returns the target with the given metadata.
    pub fn new(kind: Kind, metadata: &ObjectMeta) -> Self {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        Self { kind, namespace: text(&metadata.namespace), name: text(&metadata.name), uid: text(&metadata.uid) }
    }
}

/// Treatment of the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// The object is removed first, and the garbage collector deletes its dependents.
    Background,
    /// The object is removed after its blocking dependents.
    Foreground,
    /// The dependents are kept, and lose their reference to the object.
    Orphan,
}

/// A request to the API server.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Creates an object.
    Create {
        /// Kind of the object.
        kind: Kind,
        /// The object, with a namespace and with either `name` or `generateName`.
        object: Value,
    },
    /// Applies a JSON merge patch (RFC 7386). With `metadata.resourceVersion` in it, a concurrent change is a conflict.
    Patch {
        /// The object to change.
        target: Target,
        /// The merge patch.
        patch: Value,
    },
    /// Replaces the status.
    Status {
        /// The object to change.
        target: Target,
        /// The complete new status.
        status: Value,
    },
    /// Deletes an object with its default grace period.
    Delete {
        /// The object to delete.
        target: Target,
        /// Treatment of its dependents.
        propagation: Propagation,
    },
}

/// An event about the reconciled object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the type is `Warning` instead of `Normal`.
    pub is_warning: bool,
    /// Reason in upstream's spelling, such as `ScalingReplicaSet`.
    pub reason: &'static str,
    /// Message for the user.
    pub message: String,
}

/// The result of one reconciliation. An object in its desired state has an empty plan.
///
/// The writes are performed in order, up to the first that fails. The node can also lose power after any of them, so
/// each prefix must leave a state from which the next reconciliation continues correctly. That reconciliation sees the
/// results of all earlier writes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Requests to the API server.
    pub writes: Vec<Write>,
    /// Events that are recorded when the reconciled object's status is written, or else when all writes have succeeded.
    /// The driver adds `SuccessfulCreate`, `SuccessfulDelete` and `FailedCreate` itself.
    pub events: Vec<Event>,
    /// Wall-clock time at which the object needs another reconciliation even if nothing changes.
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    /// Requests a reconciliation at `time`, unless an earlier one is requested.
    pub fn wake(&mut self, time: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(time, |earlier| earlier.min(time)));
    }

    /// Adds a `Normal` event.
    pub fn normal(&mut self, reason: &'static str, message: String) {
        self.events.push(Event { is_warning: false, reason, message });
    }

    /// Adds a `Warning` event.
    pub fn warning(&mut self, reason: &'static str, message: String) {
        self.events.push(Event { is_warning: true, reason, message });
    }
}

impl Target {
    /// Returns the target for an object in JSON form.
    pub fn from_json(kind: Kind, object: &Value) -> Self {
        let meta = view::meta(object);
        Self { kind, namespace: meta.namespace().into(), name: meta.name().into(), uid: meta.uid().into() }
    }
}
