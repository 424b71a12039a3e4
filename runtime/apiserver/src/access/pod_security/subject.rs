//! The pod that is checked, and the phrases from which upstream's messages are built.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::access::{list, text};

/// The short reason for a rejection, and the details.
pub(super) type Violation = (&'static str, String);

/// A function that returns the forbidden values in a container or in a pod's spec.
type Finder<'a> = &'a dyn Fn(&Value) -> Vec<String>;

/// A pod or a pod template, and the version of the standard that it is checked against.
pub(super) struct Subject<'a> {
    pub(super) annotations: &'a Value,
    pub(super) spec: &'a Value,
    /// The minor version of Kubernetes whose rules apply.
    pub(super) minor: u32,
    containers: Vec<&'a Value>,
}

/// The parts of a pod that have forbidden values.
#[derive(Default)]
pub(super) struct Offenders {
    has_pod: bool,
    containers: Vec<String>,
    pub(super) values: BTreeSet<String>,
}

impl<'a> Subject<'a> {
    pub(super) fn new(pod: &'a Value, minor: u32) -> Self {
        let spec = &pod["spec"];
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        let containers = lists.iter().flat_map(|name| list(&spec[name])).collect();
        Self { annotations: &pod["metadata"]["annotations"], spec, minor, containers }
    }

    /// Returns the image of each container.
    pub(super) fn images(&self) -> Vec<&'a Value> {
        self.containers.iter().map(|container| &container["image"]).collect()
    }

    /// Returns whether the pod has its own user namespace, for which some rules are relaxed.
    pub(super) fn has_user_namespace(&self) -> bool {
        self.minor >= 35 && self.spec["hostUsers"] == false
    }

    /// Returns the containers in which `find` finds forbidden values.
    pub(super) fn in_containers(&self, find: Finder<'_>) -> Offenders {
        let mut offenders = Offenders::default();
        for container in &self.containers {
            let values = find(container);
            if !values.is_empty() {
                offenders.containers.push(text(&container["name"]).to_owned());
                offenders.values.extend(values);
            }
        }
        offenders
    }

    /// Like [`in_containers`](Self::in_containers), but includes the pod's spec, which also has a `securityContext`.
    pub(super) fn anywhere(&self, find: Finder<'_>) -> Offenders {
        let (mut offenders, own) = (self.in_containers(find), find(self.spec));
        offenders.has_pod = !own.is_empty();
        offenders.values.extend(own);
        offenders
    }

    /// Returns the containers whose `securityContext` is forbidden.
    pub(super) fn containers_where(&self, is_forbidden: &dyn Fn(&Value) -> bool) -> Offenders {
        self.in_containers(&|container| flag(is_forbidden(&container["securityContext"])))
    }

    /// Returns the pod and the containers whose `securityContext` is forbidden.
    pub(super) fn contexts_where(&self, is_forbidden: &dyn Fn(&Value) -> bool) -> Offenders {
        self.anywhere(&|holder| flag(is_forbidden(&holder["securityContext"])))
    }

    /// Returns the pod and the containers whose seccomp or AppArmor profile has a forbidden type.
    pub(super) fn with_forbidden_profile(&self, field: &str) -> Offenders {
        self.anywhere(&|holder| {
            let kind = holder["securityContext"][field]["type"].as_str();
            except(kind.into_iter().collect(), "RuntimeDefault Localhost")
        })
    }
}

impl Offenders {
    /// Returns a phrase such as `pod and containers "a", "b"`, or `None` if there are no offenders.
    pub(super) fn names(&self) -> Option<String> {
        let containers = (!self.containers.is_empty()).then(|| counted("container", &self.containers));
        match (self.has_pod, containers) {
            (true, Some(containers)) => Some(format!("pod and {containers}")),
            (true, None) => Some("pod".into()),
            (false, containers) => containers,
        }
    }

    /// Returns a phrase such as `container "a" uses`.
    pub(super) fn names_use(&self) -> Option<String> {
        Some(format!("{} {}", self.names()?, if self.containers.len() == 1 { "uses" } else { "use" }))
    }

    /// Returns the forbidden values in order.
    pub(super) fn values(&self) -> Vec<String> {
        self.values.iter().cloned().collect()
    }
}

/// Returns the values that are not in the space-separated list `allowed`.
pub(super) fn except(values: Vec<&str>, allowed: &str) -> Vec<String> {
    values.into_iter().filter(|value| !allowed.split(' ').any(|known| known == *value)).map(str::to_owned).collect()
}

/// Returns a phrase such as `"a", "b"`.
pub(super) fn quoted(items: &[String]) -> String {
    format!("\"{}\"", items.join("\", \""))
}

/// Returns a phrase such as `volumes "a", "b"`.
pub(super) fn counted(noun: &str, items: &[String]) -> String {
    format!("{} {}", plural(noun, items.len()), quoted(items))
}

/// Returns a noun in the singular or plural.
pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.into() } else { format!("{noun}s") }
}

fn flag(is_forbidden: bool) -> Vec<String> {
    if is_forbidden { vec![String::new()] } else { Vec::new() }
}
