//! The effect of a `securityContext` on a guest, the Wasm module that runs as a container. A guest has no users and no
//! kernel (META-06).
//!
//! A guest can do only what its imports allow, whichever user it runs as. File ownership is handled in
//! [`users`]. The other fields of a security context apply as follows:
//!
//! * `readOnlyRootFilesystem` applies to the container's own root directory.
//! * Capabilities are host interfaces. A container that drops `ALL` can compute and write to its output and volumes. It
//!   has no sockets unless it declares a port in `ports` or adds a network capability in `add`. `CHOWN` and
//!   `FOWNER` let user 0 change the owners and the modes of other users' files.
//! * All other fields concern processes and kernels, which do not exist here. They are validated and have no effect.

pub mod users;

use k8s_openapi::api::core::v1::{Container, Pod, PodSecurityContext};

/// The user and group that a container requests. Its own security context overrides the pod's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestedUser {
    /// `runAsUser`.
    pub(crate) user: Option<i64>,
    /// `runAsGroup`.
    pub(crate) group: Option<i64>,
}

/// Returns the user and group that the manifest specifies.
pub(crate) fn requested_user(pod: &Pod, container: &Container) -> RequestedUser {
    let (own, shared) = (container.security_context.as_ref(), pod_context(pod));
    RequestedUser {
        user: own.and_then(|own| own.run_as_user).or(shared.and_then(|shared| shared.run_as_user)),
        group: own.and_then(|own| own.run_as_group).or(shared.and_then(|shared| shared.run_as_group)),
    }
}

/// Returns the effective `runAsNonRoot`.
pub(crate) fn must_not_be_root(pod: &Pod, container: &Container) -> bool {
    let own = container.security_context.as_ref().and_then(|own| own.run_as_non_root);
    own.or(pod_context(pod).and_then(|shared| shared.run_as_non_root)).unwrap_or(false)
}

/// Returns the supplementary groups of all of a pod's containers, each with the field that specifies it.
pub(crate) fn supplementary_groups(pod: &Pod) -> impl Iterator<Item = (&'static str, i64)> {
    pod_context(pod).into_iter().flat_map(|shared| {
        let supplemental = shared.supplemental_groups.iter().flatten().map(|id| ("supplementalGroups", *id));
        shared.fs_group.map(|id| ("fsGroup", id)).into_iter().chain(supplemental)
    })
}

/// Formats a container's name as upstream does in messages.
pub(crate) fn describe_container(pod: &Pod, container: &Container) -> String {
    let meta = &pod.metadata;
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    let (name, namespace, uid) = (part(&meta.name), part(&meta.namespace), part(&meta.uid));
    format!("(pod: \"{name}_{namespace}({uid})\", container: {})", container.name)
}

fn pod_context(pod: &Pod) -> Option<&PodSecurityContext> {
    pod.spec.as_ref()?.security_context.as_ref()
}

/// Returns whether a container may open sockets.
pub(crate) fn has_network(container: &Container) -> bool {
    let capabilities = container.security_context.as_ref().and_then(|context| context.capabilities.as_ref());
    let Some(capabilities) = capabilities else { return true };
    // Upstream accepts names with and without the CAP_ prefix.
    let plain = |name: &String| name.to_ascii_uppercase().trim_start_matches("CAP_").to_owned();
    let drops_all = capabilities.drop.iter().flatten().any(|name| plain(name) == "ALL");
    let adds_network = || {
        let mut added = capabilities.add.iter().flatten().map(plain);
        added.any(|name| name == "ALL" || name.starts_with("NET_"))
    };
    !drops_all || adds_network() || container.ports.as_ref().is_some_and(|ports| !ports.is_empty())
}

/// Returns whether user 0 of a container has a capability that container runtimes grant by default, such as `CHOWN`.
pub(crate) fn keeps_capability(container: &Container, name: &str) -> bool {
    let Some(context) = &container.security_context else { return true };
    let Some(capabilities) = context.capabilities.as_ref().filter(|_| context.privileged != Some(true)) else {
        return true;
    };
    let lists = |names: &Option<Vec<String>>, wanted: &str| {
        names.iter().flatten().any(|listed| listed.to_ascii_uppercase().trim_start_matches("CAP_") == wanted)
    };

    // As in containerd, a name takes precedence over `ALL`, and dropping over adding.
    !lists(&capabilities.drop, name) && (lists(&capabilities.add, name) || !lists(&capabilities.drop, "ALL"))
}

/// Returns whether the root directory is read-only.
pub(crate) fn has_read_only_root(container: &Container) -> bool {
    container.security_context.as_ref().and_then(|context| context.read_only_root_filesystem).unwrap_or(false)
}
