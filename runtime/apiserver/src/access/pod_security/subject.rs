//! The pod that is checked, and the phrases from which upstream's messages are built.

use std::collections::BTreeSet;

use husk_api::view::{Container, Json, Pod, PodSpec, SecurityContext};

/// A pod or a pod template, and the version of the standard that it is checked against.
pub(super) struct Subject<'a> {
    pub(super) pod: Pod<'a>,
    /// The minor version of Kubernetes whose rules apply.
    pub(super) minor: u32,
}

/// The security contexts that a rule reads.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Scope {
    Containers,
    PodAndContainers,
}

/// The parts of a pod that have forbidden values.
#[derive(Default)]
pub(super) struct Offenders {
    has_pod: bool,
    containers: Vec<String>,
    values: BTreeSet<String>,
}

impl<'a> Subject<'a> {
    pub(super) fn spec(&self) -> PodSpec<'a> {
        self.pod.spec()
    }

    /// Returns the fields of the pod's security context that containers inherit.
    pub(super) fn inherited(&self) -> SecurityContext<'a> {
        self.spec().security_context().json().view()
    }

    /// Returns the containers in which `find` finds forbidden values.
    pub(super) fn find_in_containers(&self, find: &dyn Fn(Container<'a>) -> Vec<String>) -> Offenders {
        let mut offenders = Offenders::default();
        for container in self.spec().all_containers() {
            let values = find(container);
            if !values.is_empty() {
                offenders.containers.push(container.name().to_owned());
                offenders.values.extend(values);
            }
        }
        offenders
    }

    /// Returns the owners of the security contexts in which `find` finds forbidden values.
    pub(super) fn find_in_contexts(
        &self,
        scope: Scope,
        find: &dyn Fn(SecurityContext<'a>) -> Vec<String>,
    ) -> Offenders {
        let mut offenders = self.find_in_containers(&|container| find(container.security_context()));
        if scope == Scope::PodAndContainers {
            let values = find(self.inherited());
            offenders.has_pod = !values.is_empty();
            offenders.values.extend(values);
        }
        offenders
    }

    /// Names the owners of the forbidden security contexts, or returns `None` if there are none.
    pub(super) fn names_where(
        &self,
        scope: Scope,
        is_forbidden: &dyn Fn(SecurityContext<'a>) -> bool,
    ) -> Option<String> {
        let containers = self.spec().all_containers().filter(|container| is_forbidden(container.security_context()));
        let offenders = Offenders {
            has_pod: scope == Scope::PodAndContainers && is_forbidden(self.inherited()),
            containers: containers.map(|container| container.name().to_owned()).collect(),
            values: BTreeSet::new(),
        };
        offenders.names()
    }

    /// Returns the pod and the containers whose seccomp or AppArmor profile has a forbidden type.
    pub(super) fn find_profiles(&self, profile: fn(SecurityContext<'a>) -> Json<'a>) -> Offenders {
        self.find_in_contexts(Scope::PodAndContainers, &|context| {
            except(profile(context).get("type").as_str(), "RuntimeDefault Localhost")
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
pub(super) fn except<'a>(values: impl IntoIterator<Item = &'a str>, allowed: &str) -> Vec<String> {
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
