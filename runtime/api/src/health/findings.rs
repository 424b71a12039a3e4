//! The facts about pods that only their kubelet knows, because a pod's status has no field for them.

use husk_core::io::PodUid;
use husk_core::spec::ProbeKind;
use husk_release::WorkReport;

/// A fact about a pod, or about the latest instance of one of its containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The pod's UID.
    pub pod: PodUid,
    /// The container's name, which is empty for the sandbox.
    pub container: String,
    /// The fact.
    pub kind: FindingKind,
}

/// The content of a [`Finding`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FindingKind {
    /// The latest setup of the volumes or the ports has failed with this message.
    SandboxFailed(String),
    /// The liveness probe has no result yet.
    Unprobed,
    /// The latest run of this probe has failed, which may be less than its threshold.
    ProbeFailed(ProbeKind),
    /// The guest's latest report.
    Report(WorkReport),
    /// The instance has tried to connect to a destination of `husk.dev/tls`, with or without success.
    UsesTls,
    /// The running instance has variables whose values have changed in these objects.
    OutdatedVariables(Vec<ObjectName>),
}

/// A ConfigMap or a Secret in a pod's namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectName {
    /// `configmaps` or `secrets`.
    pub resource: &'static str,
    /// The object's name.
    pub name: String,
}

impl ObjectName {
    /// Returns `ConfigMap` or `Secret`.
    pub fn kind(&self) -> &'static str {
        if self.resource == "secrets" { "Secret" } else { "ConfigMap" }
    }
}
