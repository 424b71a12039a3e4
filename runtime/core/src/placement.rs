//! Checks a pod's scheduling constraints against the node and the pods on it (META-10).

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::scheduling::{self, NodeDemand, Taint, Toleration};
use crate::selector::{Labels, Selector};

/// The label that holds the name of a namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The scheduling constraints of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// `nodeSelector` and the required node affinity.
    pub demand: NodeDemand,
    /// `tolerations`.
    pub tolerations: Vec<Toleration>,
    /// Required terms of `podAffinity`: the pod must be co-located with matching pods.
    pub affinity: Vec<PodTerm>,
    /// Required terms of `podAntiAffinity`: the pod must not be co-located with matching pods.
    pub anti_affinity: Vec<PodTerm>,
    /// `topologySpreadConstraints` that must hold.
    pub spread: Vec<SpreadConstraint>,
    /// `schedulingGates`: the pod is not scheduled while it has any.
    pub gates: Vec<String>,
    /// `schedulingGroup.podGroupName` (META-11).
    pub group: Option<String>,
    /// `preemptionPolicy: Never`.
    pub never_preempts: bool,
}

/// A pod affinity or anti-affinity term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodTerm {
    /// `topologyKey`: label of the node.
    pub topology_key: String,
    /// `labelSelector`.
    pub selector: Selector,
    /// `namespaces`. If this and the namespace selector are both absent, the pod's own namespace applies.
    pub namespaces: Vec<String>,
    /// `namespaceSelector`, which is matched against the namespace's name label only.
    pub namespace_selector: Option<Selector>,
}

/// One of `topologySpreadConstraints` with `whenUnsatisfiable: DoNotSchedule`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpreadConstraint {
    /// `topologyKey`: label of the node.
    pub topology_key: String,
    /// `labelSelector`.
    pub selector: Selector,
    /// `maxSkew`.
    pub max_skew: u32,
    /// `minDomains`, 1 if not set.
    pub min_domains: u32,
}

/// The node attributes that affect scheduling.
#[derive(Clone, Copy, Debug)]
pub struct NodeInfo<'a> {
    /// Name of the node.
    pub name: &'a str,
    /// Labels of the node.
    pub labels: &'a Labels,
    /// Taints of the node.
    pub taints: &'a [Taint],
    /// `spec.unschedulable`.
    pub cordoned: bool,
}

/// The attributes of a pod that affect the scheduling of other pods.
#[derive(Clone, Copy, Debug)]
pub struct Peer<'a> {
    /// `metadata.namespace`.
    pub namespace: &'a str,
    /// `metadata.labels`.
    pub labels: &'a Labels,
    /// The pod's scheduling constraints.
    pub placement: &'a Placement,
}

/// Returns the scheduler's reason if the node itself does not satisfy the pod's constraints.
pub fn node_obstacle(placement: &Placement, node: NodeInfo<'_>) -> Option<String> {
    if node.cordoned && !tolerates_cordon(placement) {
        return Some("node(s) were unschedulable".to_string());
    }
    // A malformed term matches nothing.
    if !placement.demand.matches(node.name, node.labels).unwrap_or(false) {
        return Some("node(s) didn't match Pod's node affinity/selector".to_string());
    }
    let taint = scheduling::first_untolerated(node.taints, &placement.tolerations)?;
    Some(alloc::format!("node(s) had untolerated taint {{{}: {}}}", taint.key, taint.value))
}

fn tolerates_cordon(placement: &Placement) -> bool {
    let taint = Taint {
        key: "node.kubernetes.io/unschedulable".to_string(),
        value: String::new(),
        effect: "NoSchedule".to_string(),
    };
    placement.tolerations.iter().any(|toleration| toleration.tolerates(&taint))
}

/// Returns the scheduler's reason if affinity or spread constraints are violated. `peers` are all admitted pods.
pub fn peer_obstacle<'a>(
    pod: Peer<'_>,
    node: NodeInfo<'_>,
    peers: impl Iterator<Item = Peer<'a>> + Clone,
) -> Option<&'static str> {
    let node_has_label = |key: &str| node.labels.contains_key(key);
    let forbids = |other: Peer<'_>| {
        let terms = &other.placement.anti_affinity;
        terms.iter().any(|term| node_has_label(&term.topology_key) && term.matches(other.namespace, pod))
    };
    if peers.clone().any(forbids) {
        return Some("node(s) didn't satisfy existing pods anti-affinity rules");
    }
    for term in &pod.placement.affinity {
        let has_match = peers.clone().any(|peer| term.matches(pod.namespace, peer));
        // The first pod of a set with affinity to itself may be scheduled without a matching peer.
        let matches_itself = || pod.placement.affinity.iter().all(|term| term.matches(pod.namespace, pod));
        if !node_has_label(&term.topology_key) || !(has_match || matches_itself()) {
            return Some("node(s) didn't match pod affinity rules");
        }
    }
    let unwanted = |term: &PodTerm| {
        node_has_label(&term.topology_key) && peers.clone().any(|peer| term.matches(pod.namespace, peer))
    };
    if pod.placement.anti_affinity.iter().any(unwanted) {
        return Some("node(s) didn't match pod anti-affinity rules");
    }
    pod.placement.spread.iter().find_map(|constraint| constraint.violation(pod, node, peers.clone()))
}

impl PodTerm {
    /// Returns true if this term, belonging to a pod in `own_namespace`, selects `peer`.
    fn matches(&self, own_namespace: &str, peer: Peer<'_>) -> bool {
        let listed = self.namespaces.iter().any(|namespace| namespace == peer.namespace);
        let selected = self.namespace_selector.as_ref().is_some_and(|selector| {
            let name = Labels::from([(NAMESPACE_NAME.to_string(), peer.namespace.to_string())]);
            selector.matches(&name)
        });
        let is_own_namespace =
            self.namespaces.is_empty() && self.namespace_selector.is_none() && own_namespace == peer.namespace;
        (listed || selected || is_own_namespace) && self.selector.matches(peer.labels)
    }
}

impl SpreadConstraint {
    /// Returns the reason if the constraint is violated. A single node is a single domain, so other pods add skew only
    /// if `minDomains` is above 1.
    fn violation<'a>(
        &self,
        pod: Peer<'_>,
        node: NodeInfo<'_>,
        peers: impl Iterator<Item = Peer<'a>>,
    ) -> Option<&'static str> {
        if !node.labels.contains_key(&self.topology_key) {
            return Some("node(s) didn't match pod topology spread constraints (missing required label)");
        }
        let counts = |peer: &Peer<'_>| peer.namespace == pod.namespace && self.selector.matches(peer.labels);
        let self_match = u32::from(self.selector.matches(pod.labels));
        let skew = match self.min_domains {
            0 | 1 => self_match,
            _ => u32::try_from(peers.filter(counts).count()).unwrap_or(u32::MAX).saturating_add(self_match),
        };
        (skew > self.max_skew).then_some("node(s) didn't match pod topology spread constraints")
    }
}
