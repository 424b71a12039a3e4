//! Decision tables: the documented behaviour as data, checked over whole input domains.
//!
//! Each table or oracle is derived from the documents named beside it, not from the code. The sources are the
//! Kubernetes documentation (Pod Lifecycle, Init Containers, Sidecar Containers, Pod QoS Classes, Node-pressure
//! Eviction, Container Lifecycle Hooks), the rows of docs/dev/rows.tsv, and the known behaviour of the kubelet. Finite
//! domains are tested exhaustively.

mod backoff;
mod conditions;
mod eviction;
mod grace;
mod phase;
mod qos;
mod restart;
mod sandbox;

use husk_core::spec::{ContainerSpec, RestartPolicy};

const POLICIES: [RestartPolicy; 3] = [RestartPolicy::Always, RestartPolicy::OnFailure, RestartPolicy::Never];

fn container(name: &str, own: Option<RestartPolicy>) -> ContainerSpec {
    ContainerSpec { name: name.into(), restart_policy: own, ..ContainerSpec::default() }
}

fn sidecar(name: &str) -> ContainerSpec {
    container(name, Some(RestartPolicy::Always))
}

/// Splits a table into rows. Returns each row's cells, and its original line for assertion messages.
fn rows(table: &'static str) -> Vec<(Vec<&'static str>, &'static str)> {
    let lines = table.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.skip(1).map(|line| (line.split('|').map(str::trim).collect(), line)).collect()
}

/// Returns true if a cell matches `word`. `*` matches anything, and `a b` matches either.
fn cell_matches(cell: &str, word: &str) -> bool {
    cell == "*" || cell.split(' ').any(|one| one == word)
}
