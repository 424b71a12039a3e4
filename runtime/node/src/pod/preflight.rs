//! Checks for problems that can be detected before a pod is started.

use std::path::Path;

use husk_core::spec::PullPolicy;
use husk_engine::Engine;
use husk_images::{Asker, Images};
use k8s_openapi::api::core::v1::{Container, EnvVarSource, Pod};

use crate::container::ephemeral::ephemeral_containers;
use crate::pod::process::{Process, Sources};
use crate::pod::sandbox::Ground;
use crate::volumes::{Mounted, VolumeError, Volumes};

/// A reason why a pod cannot run on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// Path of the field, such as `spec.containers[0].image`.
    pub field: String,
    /// Message that describes the problem and the remedy.
    pub message: String,
}

/// Returns all reasons why a pod cannot run on this node.
pub(crate) async fn check(pod: &Pod, base: &Path, ground: &Ground, engine: &Engine) -> Vec<Trouble> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let asker = Asker::with(ground.keys(pod).0);
    let mounted = Mounted::find(spec, base, &ground.images, &asker).await;
    let mut found: Vec<Trouble> = Volumes::check(ground.world(pod, &mounted)).into_iter().map(Trouble::from).collect();
    let ephemeral: Vec<_> = ephemeral_containers(Some(spec)).collect();
    let lists = [
        ("initContainers", spec.init_containers.as_deref()),
        ("containers", Some(&spec.containers)),
        ("ephemeralContainers", Some(&ephemeral)),
    ];
    for (list, containers) in lists {
        for (n, container) in containers.into_iter().flatten().enumerate() {
            let field = format!("spec.{list}[{n}]");
            let sources = Sources::new(pod, ground, None);
            if let Err(message) = Process::of(pod, &without_files(container), &sources) {
                found.push(Trouble { field: format!("{field}.env"), message });
            }
            for (device, message) in ground.devices.troubles(container).await {
                found.push(Trouble { field: format!("{field}.resources.limits[{device}]"), message });
            }
            let name = container.image.as_deref().unwrap_or_default();
            if let Err(message) = check_image(name, base, &ground.images, &asker, engine).await {
                found.push(Trouble { field: format!("{field}.image"), message });
            }
        }
    }
    found
}

/// Returns the container without its `fileKeyRef` variables, because their files have not been written yet.
fn without_files(container: &Container) -> Container {
    let mut container = container.clone();
    let is_file = |source: &EnvVarSource| source.file_key_ref.is_some();
    container.env.iter_mut().for_each(|env| env.retain(|variable| !variable.value_from.as_ref().is_some_and(is_file)));
    container
}

impl From<VolumeError> for Trouble {
    fn from(error: VolumeError) -> Self {
        Self { field: error.field, message: error.message }
    }
}

async fn check_image(name: &str, base: &Path, images: &Images, asker: &Asker, engine: &Engine) -> Result<(), String> {
    let found = images.ensure(name, base, PullPolicy::IfNotPresent, asker).await.map_err(|error| error.to_string())?;
    engine.prepare(&found.image).await.map_err(|error| error.to_string())
}
