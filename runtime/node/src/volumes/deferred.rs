//! Unused volumes that name a path on the host. Its mount may not respond, so they are opened only when they come into
//! use.

use std::sync::OnceLock;
use std::time::Duration;

use husk_api::unused_volumes;
use husk_util::SmallMap;
use k8s_openapi::api::core::v1::{Container, Volume};

use super::host_path::{self, HostPath};
use super::{CreatedVolume, FieldError, VolumeContext, volumes};
use crate::references::bound::Origin;

/// The deferred volumes of one pod, by name.
#[derive(Debug, Default)]
pub(crate) struct DeferredVolumes(SmallMap<String, OnceLock<CreatedVolume>>);

/// Returns whether the setup of a pod skips a volume, given the names of its unused ones.
pub(crate) fn is_deferred(volume: &Volume, unused: &[&str]) -> bool {
    (volume.host_path.is_some() || volume.image.is_some()) && unused.contains(&volume.name.as_str())
}

impl DeferredVolumes {
    pub(super) fn insert(&mut self, volume: &Volume) {
        self.0.insert(volume.name.clone(), OnceLock::new());
    }

    /// Returns a volume if it has been opened.
    pub(super) fn get(&self, name: &str) -> Option<&CreatedVolume> {
        self.0.get(name)?.get()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Opens the volumes that an ephemeral container mounts, or that a changed annotation names.
    pub(crate) fn open_for(&self, container: &Container, context: VolumeContext<'_>) -> Result<(), String> {
        if self.is_empty() {
            return Ok(());
        }

        let spec = context.pod.spec.as_ref();
        let mut unused = unused_volumes(&context.pod.metadata, spec);
        unused.retain(|name| !container.volume_mounts.iter().flatten().any(|mount| mount.name == *name));

        for volume in volumes(spec).filter(|volume| !unused.contains(&volume.name.as_str())) {
            let Some(slot) = self.0.get(&volume.name).filter(|slot| slot.get().is_none()) else { continue };

            let opened = open(volume, context).map_err(|(_, why)| format!("volume `{}`: {why}", volume.name))?;
            slot.get_or_init(|| opened);
        }
        Ok(())
    }
}

fn open(volume: &Volume, context: VolumeContext<'_>) -> Result<CreatedVolume, FieldError> {
    let HostPath { path, held } = match &volume.host_path {
        Some(source) => {
            host_path::check_drive(source, context, Duration::ZERO)?;
            host_path::create(source, Origin::User, context)?
        }
        None => context.images.dir(volume, &context.host_paths())?,
    };

    // A failure of the volume's disk must not end the pod's other containers.
    Ok(CreatedVolume { path, held, disk: None, read_only: volume.image.is_some(), tracks_objects: false })
}
