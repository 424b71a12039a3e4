//! Sends the statuses and events of pods to the cluster.

pub(crate) mod duties;
pub(crate) mod events;
pub(crate) mod metered;
pub(crate) mod pacing;
pub(crate) mod status;
#[cfg(test)]
mod tests;
