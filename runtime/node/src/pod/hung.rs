//! Keeps a volume that does not respond from blocking a pod's deletion, and from using more threads with each new pod.

use std::pin::{Pin, pin};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_api::unused_volumes;
use husk_engine::FileThreads;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::volumes::is_deferred;
use crate::workload::Workload;

/// Time after which a wait for a pod's volumes is reported.
pub(crate) const WARNING_DELAY: Duration = Duration::from_secs(30);
/// Time for which cancelled work can still complete.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of abandoned calls at which further pods with the same volumes wait.
const MAX_ABANDONED_CALLS: usize = 16;
/// The same for the pods of one workload, which may each name another path of a hung mount.
const MAX_CALLS_PER_WORKLOAD: usize = 32;

pub(crate) const MESSAGE: &str = "a volume of the pod is slow or does not respond; check its disk or file server";

static ABANDONED: Mutex<Vec<Abandoned>> = Mutex::new(Vec::new());

/// A share whose calls have outlived its pod.
struct Abandoned {
    sources: String,
    workload: String,
    threads: FileThreads,
}

/// Waits for work that uses a pod's volumes. Returns `None` if it is cancelled while a call does not return.
pub(crate) async fn wait_for<T>(
    work: Pin<&mut (dyn Future<Output = T> + Send)>,
    threads: &FileThreads,
    cancelled: &Notify,
    warn: &(dyn Fn() + Sync),
) -> Option<T> {
    tokio::select! {
        biased;
        output = work => Some(output),
        () = wait_until_abandoned(threads, cancelled, warn) => None,
    }
}

async fn wait_until_abandoned(threads: &FileThreads, cancelled: &Notify, warn: &(dyn Fn() + Sync)) {
    let mut cancelled = pin!(cancelled.notified());
    while tokio::time::timeout(WARNING_DELAY, &mut cancelled).await.is_err() {
        if threads.calls() > 0 {
            warn();
        }
    }

    loop {
        sleep(CANCEL_TIMEOUT).await;
        if threads.calls() > 0 {
            return;
        }
    }
}

/// Records the calls that a pod still has in progress, and for which nothing waits any longer.
pub(crate) fn abandon(metadata: &ObjectMeta, spec: Option<&PodSpec>, threads: FileThreads) {
    if threads.calls() > 0 {
        let workload = Workload::from_meta(metadata).into_group();
        abandoned().push(Abandoned { sources: sources(metadata, spec), workload, threads });
    }
}

/// Fails if earlier pods with the same volumes or of the same workload have left too many calls behind.
pub(crate) fn check(metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Result<(), String> {
    let own = sources(metadata, spec);
    if own.is_empty() {
        return Ok(());
    }

    let workload = Workload::from_meta(metadata).into_group();
    let count = |is_related: &dyn Fn(&Abandoned) -> bool| -> usize {
        abandoned().iter().filter(|it| is_related(it)).map(|it| it.threads.calls()).sum()
    };
    let calls = match (count(&|it| it.sources == own), count(&|it| it.workload == workload)) {
        (calls @ MAX_ABANDONED_CALLS.., _) | (_, calls @ MAX_CALLS_PER_WORKLOAD..) => calls,
        _ => return Ok(()),
    };
    Err(format!("{own}: {calls} file system calls of earlier pods have not returned; check the disk or file server"))
}

/// Returns the host paths, the claims and the image volumes that the setup of a pod opens.
fn sources(metadata: &ObjectMeta, spec: Option<&PodSpec>) -> String {
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    let unused = unused_volumes(metadata, spec);
    let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());

    let sources = volumes.filter(|volume| !is_deferred(volume, &unused)).filter_map(|volume| {
        let claim = volume.persistent_volume_claim.as_ref().map(|claim| format!("{namespace}/{}", claim.claim_name));
        let image = volume.image.as_ref().and_then(|image| image.reference.clone());
        volume.host_path.as_ref().map(|source| source.path.clone()).or(claim).or(image)
    });
    Vec::from_iter(sources).join(", ")
}

fn abandoned() -> MutexGuard<'static, Vec<Abandoned>> {
    let mut all = ABANDONED.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|it| it.threads.calls() > 0);
    all
}
