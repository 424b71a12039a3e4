//! `metadata.generation` and `status.observedGeneration` (POD-05).

use serde::{Deserialize, Serialize};

use super::Pod;
use crate::spec::{ContainerSpec, PodMeta, PodSpec};

/// Tracks which generation the status reflects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// `status.observedGeneration`.
    observed: i64,
    /// Whether the core maintains the generation itself, because the pod came without one, as a static pod does.
    counted_here: bool,
}

impl Pod {
    pub(super) fn init_generation(&mut self) {
        if self.meta.generation == 0 {
            self.generation.counted_here = true;
            self.meta.generation = 1;
        }
        self.generation.observed = self.meta.generation;
    }

    /// Applies the metadata of an update. A direct change is observed immediately. One that needs a container restart
    /// or resize is observed once that is done.
    pub(super) fn update_generation(&mut self, mut meta: PodMeta, spec: &PodSpec) {
        let previous_spec = self.wanted_spec();
        if self.generation.counted_here && meta.generation == 0 {
            meta.generation = self.meta.generation.saturating_add(i64::from(previous_spec != *spec));
        }
        self.meta = meta;
        if direct_fields(&previous_spec) != direct_fields(spec) {
            self.generation.observed = self.meta.generation;
        }
    }

    /// Increments the generation for a deletion, which counts as a change.
    pub(super) fn increment_generation(&mut self) {
        if self.generation.counted_here {
            self.meta.generation = self.meta.generation.saturating_add(1);
            self.generation.observed = self.meta.generation;
        }
    }

    pub(super) fn observe_generation(&mut self) {
        let replacing = self
            .slots
            .iter()
            .any(|slot| slot.is_live() && self.runtime.sorted().first(&slot.name).is_some_and(|newest| newest.changed));
        if !replacing && !self.resize_in_progress() {
            self.generation.observed = self.meta.generation;
        }
    }

    pub(super) fn observed_generation(&self) -> i64 {
        self.generation.observed
    }
}

/// Returns the spec without the fields that take effect through a container restart or resize.
fn direct_fields(spec: &PodSpec) -> PodSpec {
    let mut spec = spec.clone();
    spec.resources = None;
    let PodSpec { init_containers, containers, ephemeral_containers, .. } = &mut spec;
    for container in init_containers.iter_mut().chain(containers).chain(ephemeral_containers) {
        *container = ContainerSpec { name: core::mem::take(&mut container.name), ..ContainerSpec::default() };
    }
    spec
}
