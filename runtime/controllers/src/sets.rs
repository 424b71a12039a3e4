//! The parts that the DaemonSet and StatefulSet controllers share.

pub(crate) mod revisions;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

/// Returns the number in a count or a percentage, and whether it is a percentage.
pub(crate) fn amount(value: &IntOrString) -> (usize, bool) {
    match value {
        IntOrString::Int(number) => (usize::try_from(*number).unwrap_or(0), false),
        IntOrString::String(text) => (text.trim_end_matches('%').parse().unwrap_or(0), true),
    }
}
