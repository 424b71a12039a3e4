//! Detection of a rolling update that waits for itself.
//!
//! In a cluster, the new pod would run on another node. On a single node it waits for the host port, peripheral or
//! resource of an old pod, which in turn is kept until the new pod is available.

use husk_core::host_ports;
use serde_json::Value;

use super::Rollout;
use crate::json::{items, text};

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
        let (holder, held) = self.old_sets().filter(|set| set.counts.active > 0).find_map(|set| {
            let held =
                held_by(&set.object["spec"]["template"]["spec"], &new.object["spec"]["template"]["spec"], cause)?;
            Some((set.name(), held))
        })?;
        Some(format!(
            "The pods of ReplicaSet {:?} wait for {held}, which the pods of the old ReplicaSet {holder:?} hold until \
             a new pod is available. Set spec.strategy.type to Recreate, or \
             spec.strategy.rollingUpdate.maxUnavailable to {}. The scheduler reports: {cause}",
            new.name(),
            self.max_unavailable + 1,
        ))
    }
}

/// Returns the things that the scheduler's message names and that a pod with the spec `old` holds.
fn held_by(old: &Value, new: &Value, message: &str) -> Option<String> {
    if message.contains(host_ports::CONFLICT) {
        let port = node_ports(new).find(|port| node_ports(old).any(|held| held == *port))?;
        return Some(format!("hostPort {port}"));
    }
    if message.contains("anti-affinity") {
        let has_rule = [old, new].iter().any(|spec| !spec["affinity"]["podAntiAffinity"].is_null());
        return has_rule.then(|| "the only place that their anti-affinity allows".into());
    }
    let uses = |resource: &str| {
        let mut all = containers(old).chain([old]).map(|holder| &holder["resources"]);
        resource == "pods"
            || all.any(|amounts| ["requests", "limits"].iter().any(|list| amounts[list].get(resource).is_some()))
    };
    let lacking = message.split("Insufficient ").skip(1).filter_map(|rest| rest.split([',', ' ']).next());
    let lacking = lacking.map(|resource| resource.trim_end_matches('.'));
    let lacking: Vec<&str> = lacking.chain(message.contains("Too many pods").then_some("pods")).collect();
    let is_held = !lacking.is_empty() && lacking.iter().all(|resource| uses(resource));
    is_held.then(|| format!("the resource {}", lacking.join(" and ")))
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    items(&spec["containers"]).iter().chain(items(&spec["initContainers"]))
}

/// Returns the ports of the node that a pod needs, such as `8080/TCP`.
fn node_ports(spec: &Value) -> impl Iterator<Item = String> {
    let field = if spec["hostNetwork"] == true { "containerPort" } else { "hostPort" };
    let ports = containers(spec).flat_map(|container| items(&container["ports"]));
    ports.filter_map(move |port| {
        Some(format!("{}/{}", port[field].as_u64().filter(|n| *n > 0)?, text(&port["protocol"])))
    })
}
