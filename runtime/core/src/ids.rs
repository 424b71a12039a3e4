//! The identifiers of pods and instances.

/// The `metadata.uid` of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PodUid(pub alloc::sync::Arc<str>);

impl core::fmt::Display for PodUid {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<&str> for PodUid {
    fn from(uid: &str) -> Self {
        Self(uid.into())
    }
}

/// One instance of a container: pod, container name and attempt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceRef {
    /// The pod.
    pub pod: PodUid,
    /// Name of the container.
    pub container: alloc::sync::Arc<str>,
    /// Zero for the first instance of this container in this pod, incremented for each later one.
    pub attempt: u32,
}
