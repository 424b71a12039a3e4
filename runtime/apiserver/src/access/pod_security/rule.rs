//! A rule of the Pod Security Standards, and the conditions under which it applies.

use super::policy::Level;
use super::subject::Subject;

/// The short reason for a rejection, and the details.
pub(super) type Violation = (&'static str, String);

/// The first minor version that relaxes rules for pods with their own user namespace.
const USER_NAMESPACES_SINCE: u32 = 35;

/// The pods that a rule applies to.
#[derive(PartialEq)]
enum Pods {
    All,
    InHostUserNamespace,
}

/// A check, and the versions and pods that it applies to. Versions are minor versions of Kubernetes.
pub(super) struct Rule {
    check: fn(&Subject<'_>) -> Option<Violation>,
    since: u32,
    /// The version from which the level `restricted` has a stricter rule in place of this one.
    replaced_since: Option<u32>,
    pods: Pods,
}

impl Rule {
    /// Returns a rule that applies to all pods in all versions.
    pub(super) const fn new(check: fn(&Subject<'_>) -> Option<Violation>) -> Self {
        Self { check, since: 0, replaced_since: None, pods: Pods::All }
    }

    pub(super) const fn since(self, minor: u32) -> Self {
        Self { since: minor, ..self }
    }

    pub(super) const fn replaced_in_restricted_since(self, minor: u32) -> Self {
        Self { replaced_since: Some(minor), ..self }
    }

    pub(super) const fn waived_in_user_namespace(self) -> Self {
        Self { pods: Pods::InHostUserNamespace, ..self }
    }

    /// Returns the violation of the rule, if the rule applies at this level and the pod breaks it.
    pub(super) fn check(&self, level: Level, pod: &Subject<'_>) -> Option<Violation> {
        let is_replaced = level == Level::Restricted && self.replaced_since.is_some_and(|minor| pod.minor >= minor);
        let has_user_namespace = pod.minor >= USER_NAMESPACES_SINCE && pod.spec().host_users() == Some(false);
        let is_waived = self.pods == Pods::InHostUserNamespace && has_user_namespace;
        if pod.minor < self.since || is_replaced || is_waived { None } else { (self.check)(pod) }
    }
}
