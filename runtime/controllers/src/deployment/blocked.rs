//! Detection of a rolling update that waits for itself.
//!
//! In a cluster, the new pod would run on another node. On a single node it waits for the host port, peripheral or
//! resource of an old pod, which in turn is kept until the new pod is available.

use husk_api::view::PodSpec;

use super::Rollout;
use crate::unscheduled::Contention;

/// Type of the condition, and reason of the event.
pub(super) const CONDITION: &str = "RolloutBlocked";

impl Rollout<'_> {
    /// Sets or removes the condition that explains a blocked rollout.
    pub(super) fn report_blockage(&mut self) {
        match self.blockage() {
            Some(message) if self.conditions.set(CONDITION, "True", "HeldByOldPod", &message) => {
                self.plan.warning(CONDITION, message);
            }
            Some(_) => {}
            None => self.conditions.remove(CONDITION),
        }
    }

    fn blockage(&self) -> Option<String> {
        let new = self.new_set().filter(|_| self.is_rolling)?;
        // A pod that is about to be created or to end can still unblock the rollout.
        if self.sets.iter().any(|set| set.counts.terminating > 0 || set.counts.active != set.replicas) {
            return None;
        }
        let scheduling = new.pods.iter().filter(|pod| pod.is_active()).filter_map(|pod| pod.condition("PodScheduled"));
        let unschedulable: Vec<_> = scheduling.filter(|condition| condition.reason == "Unschedulable").collect();
        if usize::try_from(new.counts.active - new.counts.available) != Ok(unschedulable.len()) {
            return None;
        }
        let cause = &unschedulable.first()?.message;
        let contention = Contention::from_condition(cause)?;
        let (holder, held) = self.old_sets().filter(|set| set.counts.active > 0).find_map(|set| {
            let held = held_by(set.spec().template().spec(), new.spec().template().spec(), &contention)?;
            Some((set.name(), held))
        })?;
        Some(format!(
            "The pods of ReplicaSet {:?} wait for {held}, which the pods of the old ReplicaSet {holder:?} hold until \
             a new pod is available. Set spec.strategy.rollingUpdate.maxUnavailable to {}, or create the Deployment \
             again with the strategy Recreate. The scheduler reports: {cause}",
            new.name(),
            self.max_unavailable + 1,
        ))
    }
}

/// Describes the contended thing, if a pod with the spec `old` holds it.
fn held_by(old: PodSpec<'_>, new: PodSpec<'_>, contention: &Contention<'_>) -> Option<String> {
    match contention {
        Contention::HostPort => {
            let port = node_ports(new).find(|port| node_ports(old).any(|held| held == *port))?;
            Some(format!("hostPort {port}"))
        }
        Contention::AntiAffinity => {
            let has_rule = [old, new].iter().any(|spec| spec.affinity().pod_anti_affinity().is_set());
            has_rule.then(|| "the only place that their anti-affinity allows".into())
        }
        Contention::Resources(lacking) => {
            let uses = |name: &str| {
                let mut all = old.all_containers().map(|container| container.resources()).chain([old.resources()]);
                name == "pods" || all.any(|it| it.requests().contains_key(name) || it.limits().contains_key(name))
            };
            lacking.iter().copied().all(uses).then(|| format!("the resource {}", lacking.join(" and ")))
        }
    }
}

/// Returns the ports of the node that a pod needs, such as `8080/TCP`.
fn node_ports(spec: PodSpec<'_>) -> impl Iterator<Item = String> {
    let ports = spec.containers().chain(spec.init_containers()).flat_map(|container| container.ports());
    ports.filter_map(move |port| {
        let number = if spec.host_network() == Some(true) { port.container_port() } else { port.host_port() };
        Some(format!("{}/{}", number.filter(|number| *number > 0)?, port.protocol()))
    })
}
