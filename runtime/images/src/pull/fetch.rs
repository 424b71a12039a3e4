//! Pulls an image from the local sources or its registry, and selects the fallback if that fails.

use std::path::PathBuf;
use std::time::Duration;

use husk_core::reasons;
use husk_core::spec::PullPolicy;

use super::authorization::Evidence;
use super::{
    ImageUnavailable, Images, PullContext, PullRequest, ResolvedImage, Settings, blocking, damaged, missing, present,
};
use crate::digest::Digest;
use crate::reference::Reference;
use crate::registry::{Pull, PullErrorKind, PullFailure, Registries};
use crate::source::SourceResult;
use crate::store::LeasedImage;

/// Timeout for a registry to report whether it has a newer image when the node already has one.
const UPDATE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

impl Images {
    /// Tries to pull from the local sources, and otherwise collects the available fallbacks.
    pub(super) fn pull_from_sources(
        &self,
        request: &PullRequest,
        reference: &Reference,
        settings: &Settings,
    ) -> Result<SourceLookup, ImageUnavailable> {
        let hold =
            || self.open_permitted(reference).map(|held| held.map(|held| (present(reference, held.clone()), held)));
        let guest = self.guest(request, &settings.table);
        let lookup = SourceLookup {
            policy: request.policy,
            fetched: None,
            present: None,
            unauthorized: None,
            damage: None,
            guest,
            source_errors: Vec::new(),
        };
        // Another task may have pulled the image meanwhile.
        if request.policy == PullPolicy::IfNotPresent
            && let Ok(Some((found, held))) = hold()
            && request.may_use(&found, Evidence::CredentialsOrRun)
        {
            return Ok(SourceLookup { fetched: Some(fetched(reference, held)), ..lookup });
        }
        let mut source_errors = Vec::new();
        for source in &settings.config.sources {
            match source.pull(reference, &self.inner.store) {
                Ok(SourceResult::Pulled(digest)) => {
                    return Ok(SourceLookup {
                        fetched: Some(self.open_pulled(reference, digest, request.policy)?),
                        ..lookup
                    });
                }
                Ok(SourceResult::Unknown(errors)) => source_errors.extend(errors),
                Err(error) => {
                    return Err(ImageUnavailable { reason: reasons::ERR_IMAGE_PULL, message: error.to_string() });
                }
            }
        }
        source_errors.iter().for_each(|why| tracing::warn!("image {reference}: source lookup failed: {why}"));
        Ok(match hold() {
            Ok(None) => SourceLookup { source_errors, ..lookup },
            Ok(Some((found, _))) => {
                let present = self.authorized(request, found, Evidence::CredentialsOrRun);
                let unauthorized = present.is_none().then(|| request.unauthorized());
                SourceLookup { present, unauthorized, source_errors, ..lookup }
            }
            Err(error) => SourceLookup { damage: Some(error.to_string()), source_errors, ..lookup },
        })
    }

    /// Pulls from the registry in the image's name.
    pub(super) async fn pull_from_registry(
        &self,
        reference: &Reference,
        registries: &Registries,
        lookup: &SourceLookup,
        context: &PullContext,
    ) -> Result<ResolvedImage, PullFailure> {
        // This constant check lets the compiler omit the rest from builds without pull support.
        if !crate::CAN_PULL {
            return Err(PullFailure::new(PullErrorKind::Node, "this husk was built without the feature `pull`"));
        }
        let host = reference.registry();
        let (inner, named, settings, keys) =
            (self.inner.clone(), reference.clone(), registries.clone(), context.keys.clone());
        let pull = blocking(move || Pull::new(&inner.store, &named, &settings, &keys, &inner.access)).await?;
        let pull = pull.with_trusted_keys(&self.inner.store.trusted_keys().unwrap_or_default());
        let mut pull = if lookup.present.is_some() { pull.with_response_timeout(UPDATE_CHECK_TIMEOUT) } else { pull };
        pull.skips_linux = self.linux == super::LinuxImages::Skipped;
        pull.refused = self.inner.refusals.get(reference);
        let account = (host.to_owned(), pull.users());
        self.inner.rate_limits.check(&account)?;
        let pulled = match &registries.puller {
            Some(puller) => puller.pull(&pull, &mut |_| {}).await,
            None => pull.run_in_process().await,
        };
        let pulled = pulled.inspect_err(|failure| self.inner.rate_limits.record(account, failure));
        let pulled = pulled.inspect_err(|failure| self.inner.refusals.record(reference, failure));
        let pulled = pulled.map_err(|failure| failure.reported);
        self.inner.backoff.record(host, pulled.as_ref().err());
        let pulled = pulled.inspect_err(|error| tracing::warn!(image = %reference, "pull failed: {error}"))?;
        pulled.notes.iter().for_each(|note| tracing::warn!(image = %reference, "{note}"));
        let (images, named, policy) = (self.clone(), reference.clone(), lookup.policy);
        let held = move || {
            images
                .open_pulled(&named, pulled.digest, policy)
                .map_err(|error| PullFailure::new(PullErrorKind::Node, error.message))
        };
        blocking(held).await
    }

    /// Opens a pulled image by digest, because its name may have been reassigned meanwhile.
    fn open_pulled(
        &self,
        reference: &Reference,
        digest: Digest,
        policy: PullPolicy,
    ) -> Result<ResolvedImage, ImageUnavailable> {
        let held = self.open_permitted(&reference.with_digest(digest)).map_err(|error| damaged(&error))?;
        let gone = || missing(policy, format!("{digest} was removed while it was pulled"));
        held.map(|held| fetched(reference, held)).ok_or_else(gone)
    }
}

/// State of an image request after the local sources have been tried.
pub(super) struct SourceLookup {
    policy: PullPolicy,
    /// The image, if it has just been pulled.
    pub(super) fetched: Option<ResolvedImage>,
    /// The image, if it was already in the store and the pod may use it.
    pub(super) present: Option<ResolvedImage>,
    /// The error, if the image was in the store but the pod may not use it.
    unauthorized: Option<ImageUnavailable>,
    /// The error, if the image was in the store but is damaged.
    damage: Option<String>,
    /// Path for a well-known name or a file next to the manifest, or a message with the remedy.
    pub(super) guest: Result<PathBuf, String>,
    /// Errors of the sources that could not be searched.
    source_errors: Vec<String>,
}

impl SourceLookup {
    /// Returns the fallback when nothing could be pulled. A node whose sources are unreachable keeps using the image it
    /// has.
    pub(super) fn fallback(
        self,
        failure: Option<PullFailure>,
        open: &dyn Fn(PathBuf) -> Result<ResolvedImage, ImageUnavailable>,
    ) -> Result<ResolvedImage, ImageUnavailable> {
        if let Some(found) = self.present {
            return Ok(found);
        }
        if let Some(error) = self.unauthorized.filter(|_| failure.is_none()) {
            return Err(error);
        }

        let is_unknown = |failure: &PullFailure| failure.why == PullErrorKind::Unknown;
        let message = match (self.damage, failure, self.guest) {
            // A configured registry does not have this well-known image, so use the guest.
            (None, Some(failure), Ok(path)) if is_unknown(&failure) => return open(path),
            (Some(message), None, _) => return Err(ImageUnavailable { reason: reasons::IMAGE_INSPECT_ERROR, message }),
            (damage, Some(failure), _) => damage.into_iter().chain([failure.message]).collect::<Vec<_>>().join("; "),
            (None, None, Ok(path)) => return open(path),
            (None, None, Err(message)) => message,
        };
        match self.source_errors.as_slice() {
            [] => Err(missing(self.policy, message)),
            source_errors => {
                Err(missing(self.policy, format!("{message}; source lookup failed: {}", source_errors.join("; "))))
            }
        }
    }
}

/// Describes a stored image that has just been pulled.
fn fetched(reference: &Reference, held: LeasedImage) -> ResolvedImage {
    ResolvedImage { pulled: Some(held.bytes), ..present(reference, held) }
}
