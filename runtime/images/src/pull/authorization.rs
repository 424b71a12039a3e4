//! Applies the [access](crate::access) of stored images to a pod's request, and records the pod's workload.

use husk_core::spec::PullPolicy;

use super::{ImageUnavailable, Images, PullRequest, ResolvedImage, missing, present};
use crate::access::{ImageAccess, Run};
use crate::reference::Reference;

/// The evidence with which a pod may use a pulled image that the registry has not confirmed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// Credentials that have pulled the image, or an earlier run.
    CredentialsOrRun,
    /// Only an earlier run, because the registry has just refused the credentials.
    Run,
}

impl PullRequest {
    pub(super) fn may_use(&self, found: &ResolvedImage, evidence: Evidence) -> bool {
        let Some((digest, access)) = &found.access else { return true };
        access.is_kept_for(self.workload)
            || evidence == Evidence::CredentialsOrRun && access.accepts(*digest, &self.logins)
    }

    fn run(&self) -> Option<Run> {
        Some(Run { workload: self.workload?, name: self.name.parse::<Reference>().ok()?.to_string() })
    }

    /// Returns the error for a stored image that the pod may not use, and that no registry was asked for.
    pub(super) fn unauthorized(&self) -> ImageUnavailable {
        let message = format!(
            "no image `{}` for this pod: the node has pulled it with credentials that the pod lacks; name their Secret in \
             imagePullSecrets",
            self.name
        );
        missing(self.policy, message)
    }
}

impl Images {
    /// Returns `found` if the pod may use it, or else the image that its workload has run under this name. Another pod's
    /// pull may have moved the tag since. Blocks on disk I/O.
    pub(super) fn authorized(
        &self,
        request: &PullRequest,
        found: ResolvedImage,
        evidence: Evidence,
    ) -> Option<ResolvedImage> {
        if request.may_use(&found, evidence) {
            return Some(found);
        }

        let (run, index) = (request.run()?, self.inner.store.snapshot().ok()?);
        let earlier = index.images.iter().filter(|(_, it)| it.access.as_ref().is_some_and(|it| it.has_run(&run)));
        let (digest, _) = earlier.max_by_key(|(_, record)| record.imported)?;

        let reference: Reference = request.name.parse().ok()?;
        Some(present(&reference, self.open_permitted(&reference.with_digest(*digest)).ok()??))
    }

    /// Records that the pod's workload runs an image, if a later start may depend on that.
    pub(super) async fn record_run(&self, request: &PullRequest, found: &ResolvedImage) {
        let Some((digest, access @ ImageAccess::Pulled(grants))) = &found.access else { return };
        let is_needed = !grants.is_public || request.policy == PullPolicy::Always;
        let Some(run) = request.run().filter(|run| is_needed && !access.has_run(run)) else { return };

        let (store, digest) = (self.inner.store.clone(), *digest);
        let record = move || {
            store.change(|index| {
                if let Some(access) = index.images.get_mut(&digest).and_then(|record| record.access.as_mut()) {
                    access.add_run(run);
                }
                Ok(())
            })
        };

        // A full disk must not keep the pod from starting.
        if let Ok(Err(error)) = husk_util::task::spawn_blocking(record).await {
            tracing::warn!(image = %request.name, "cannot record that a workload runs the image: {error}");
        }
    }
}
