//! The differences that remain, with their reasons.

use crate::run::Disagreement;
use crate::sequence::Kind;

/// The flags with which kube-apiserver 1.34 resembles Husk.
pub(crate) const UPSTREAM_FLAGS: [&str; 4] = [
    // Husk adds neither a token volume nor tolerations to a stored pod, and no taint to a new Node.
    "--disable-admission-plugins=ServiceAccount,DefaultTolerationSeconds,TaintNodesByCondition",
    // Later versions enable this gate by default.
    "--feature-gates=MaxUnavailableStatefulSet=true",
    // These only save time.
    "--enable-priority-and-fairness=false",
    "--watch-cache=false",
];

/// The kinds that kube-apiserver 1.34 does not have.
pub(crate) const NEWER_KINDS: [&str; 2] = ["CompositePodGroup", "PodGroup"];

/// The parts of the schema that have changed since 1.34.
pub(crate) const NEWER_SCHEMA: [&str; 0] = [];

/// Returns the reason for a disagreement, if it is known. The rest of its sequence is not run.
pub(crate) fn reason(_kind: &Kind, _found: &Disagreement) -> Option<&'static str> {
    None
}
