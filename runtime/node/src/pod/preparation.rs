//! Gets a pod ready to start without the network, while the pod that it replaces still runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::io::PodUid;
use husk_engine::{Engine, LoadedCode};
use husk_images::{PullContext, ResolvedImage, exec_programs};
use k8s_openapi::api::core::v1::Pod;

use super::preflight::{self, Scope};
use super::sandbox::NodeDeps;
use crate::container::toolbox::Toolbox;

/// The pods whose images have just been pulled, with the number of their [`Prepared`] values.
#[derive(Clone, Default)]
pub(crate) struct PreparedPods(Arc<Mutex<BTreeMap<PodUid, usize>>>);

impl PreparedPods {
    pub(crate) fn contains(&self, pod: &PodUid) -> bool {
        self.lock().contains_key(pod)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PodUid, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the images of a pod on the node, and spares the pod another request to their registry.
pub struct Prepared {
    pod: PodUid,
    all: PreparedPods,
    _images: Vec<(ResolvedImage, LoadedCode)>,
}

impl Drop for Prepared {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        all.entry(self.pod.clone()).and_modify(|count| *count -= 1);
        all.retain(|_, count| *count > 0);
    }
}

/// Pulls, verifies and compiles the images of a pod, and checks its volumes and variables. The error is the first reason
/// why the pod could not start.
pub(crate) async fn prepare(pod: &Pod, base: &Path, deps: &NodeDeps, engine: &Engine) -> Result<Prepared, String> {
    let context = PullContext::with(deps.pull_secrets(pod).0);
    let toolbox = Toolbox::new(deps.images.clone(), base.to_owned());
    let core_spec = husk_api::core_spec(pod);
    let requester = crate::shares::requester(&core_spec, &husk_api::core_meta(pod), None);
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let containers = Vec::from_iter(containers);

    let source = deps.images_for(&pod.metadata, pod.spec.as_ref());
    let mut images = Vec::new();
    for container in containers {
        let name = container.image.as_deref().unwrap_or_default();
        let policy = core_spec.container(&container.name).map(|(_, it)| it.image_pull_policy).unwrap_or_default();

        let pin = super::module_pin(&pod.metadata, name);
        let found = source.ensure(name, pin, base, policy, &context, &mut None).await;
        let found = found.map_err(|error| format!("cannot pull image {name:?}: {error}"))?;
        let code = toolbox.prepare(engine, &found.image, &exec_programs(container), &requester).await;
        let code = code.map_err(|error| format!("cannot compile image {name:?}: {error}"))?;
        images.push((found, code));
    }
    if let Some(problem) = preflight::check(pod, base, deps, engine, Scope::References).await.first() {
        return Err(format!("{}: {}", problem.field, problem.message));
    }

    let uid = PodUid::from(pod.metadata.uid.as_deref().unwrap_or_default());
    *deps.prepared.lock().entry(uid.clone()).or_default() += 1;
    Ok(Prepared { pod: uid, all: deps.prepared.clone(), _images: images })
}
