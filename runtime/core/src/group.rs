//! Pod groups for gang scheduling (META-11).

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The kind of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GroupKind {
    /// A `PodGroup`, whose members are pods.
    Pods,
    /// A `CompositePodGroup`, whose members are groups.
    Groups,
}

/// The name of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupName {
    /// The kind of the group.
    pub kind: GroupKind,
    /// `metadata.namespace`.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

/// A `PodGroup` or `CompositePodGroup`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The name of the group.
    pub name: GroupName,
    /// For the `gang` policy, the minimum number of members that must be scheduled together (`minCount` pods or
    /// `minGroupCount` groups). `None` for the `basic` policy.
    pub gang: Option<usize>,
    /// `parentCompositePodGroupName`.
    pub parent: Option<String>,
}
