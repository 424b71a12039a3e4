//! Checks for problems that can be detected before a pod is started.

use std::path::Path;

use husk_core::spec::PullPolicy;
use husk_engine::{Engine, FileThreads};
use husk_images::{Images, PullContext};
use k8s_openapi::api::core::v1::{Container, EnvVarSource, Pod};

use crate::ephemeral::ephemeral_containers;
use crate::pod::annotations::{annotation_errors, new_mistake};
use crate::pod::env_sources::Sources;
use crate::pod::hung;
use crate::pod::sandbox::NodeDeps;
use crate::process::Process;
use crate::volumes::{MountedImages, VolumeError, Volumes};

/// A reason why a pod cannot run on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightError {
    /// Path of the field, such as `spec.containers[0].image`.
    pub field: String,
    /// Message that describes the problem and the remedy.
    pub message: String,
}

/// The parts of a pod that are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Everything,
    /// Not the images of containers, and not the peripherals, which a running pod may be using.
    References,
}

/// Returns all reasons why a pod cannot run on this node.
pub(crate) async fn check(
    pod: &Pod,
    base: &Path,
    deps: &NodeDeps,
    engine: &Engine,
    scope: Scope,
) -> Vec<PreflightError> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let pull_context = PullContext::with(deps.pull_secrets(pod).0);
    let mounted = MountedImages::ensure_pulled(&pod.metadata, spec, base, &deps.images, &pull_context).await;
    let mut found = match check_volumes(pod, mounted, deps).await {
        Ok(errors) => errors.into_iter().map(PreflightError::from).collect(),
        Err(message) => vec![PreflightError { field: "spec.volumes".into(), message }],
    };
    found.append(&mut annotation_errors(pod));
    found.extend(new_mistake(pod, &*deps.references));

    let images = deps.images_for(&pod.metadata, Some(spec));
    let ephemeral: Vec<_> = ephemeral_containers(Some(spec)).collect();
    let lists = [
        ("initContainers", spec.init_containers.as_deref()),
        ("containers", Some(&spec.containers)),
        ("ephemeralContainers", Some(&ephemeral)),
    ];
    for (list, containers) in lists {
        for (n, container) in containers.unwrap_or_default().iter().enumerate() {
            let field = format!("spec.{list}[{n}]");
            let sources = Sources::new(pod, deps, None);
            if let Err(message) =
                Process::new(pod, &without_files(container), &sources).map_err(|error| error.to_string())
            {
                found.push(PreflightError { field: format!("{field}.env"), message });
            }
            if scope == Scope::References {
                continue;
            }

            for (device, message) in deps.devices.unavailable_claims(pod, container).await {
                found.push(PreflightError { field: format!("{field}.resources.limits[{device}]"), message });
            }
            let name = container.image.as_deref().unwrap_or_default();
            if let Err(message) = check_image(name, base, &images, &pull_context, engine).await {
                found.push(PreflightError { field: format!("{field}.image"), message });
            }
        }
    }
    found
}

async fn check_volumes(pod: &Pod, images: MountedImages, deps: &NodeDeps) -> Result<Vec<VolumeError>, String> {
    hung::check(&pod.metadata, pod.spec.as_ref())?;

    let threads = FileThreads::default();
    let owned = pod.clone();
    let deps = deps.clone();
    let checking = threads.run(move || Volumes::check(deps.volume_context(&owned, &images)));
    let checked = tokio::time::timeout(hung::WARNING_DELAY, checking).await;

    hung::abandon(&pod.metadata, pod.spec.as_ref(), threads);
    checked.map_err(|_| hung::MESSAGE.to_owned())
}

/// Returns the container without its `fileKeyRef` variables, because their files have not been written yet.
fn without_files(container: &Container) -> Container {
    let mut container = container.clone();
    let is_file = |source: &EnvVarSource| source.file_key_ref.is_some();
    container.env.iter_mut().for_each(|env| env.retain(|variable| !variable.value_from.as_ref().is_some_and(is_file)));
    container
}

impl From<VolumeError> for PreflightError {
    fn from(error: VolumeError) -> Self {
        Self { field: error.field, message: error.message }
    }
}

async fn check_image(
    name: &str,
    base: &Path,
    images: &Images,
    pull_context: &PullContext,
    engine: &Engine,
) -> Result<(), String> {
    let found = images
        .ensure(name, None, base, PullPolicy::IfNotPresent, pull_context, &mut None)
        .await
        .map_err(|error| error.to_string())?;
    engine.prepare(&found.image).await.map_err(|error| error.to_string())
}
