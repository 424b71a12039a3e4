//! Checks that a stored image stays signed when keys are removed.

use super::{Images, blocking};
use crate::bundle::Trust;
use crate::registry::{Keyring, Pull, PullErrorKind, PullFailure, Registries};
use crate::{Digest, Reference};

/// A change that removes trusted keys.
#[derive(Clone, Debug)]
pub struct KeyRemoval {
    /// The IDs of the removed keys.
    pub removed: Vec<Digest>,
    /// All keys that are trusted afterwards, in PEM.
    pub remaining: String,
}

impl Images {
    /// Fails if a removed key has signed the stored image of this name, and no remaining key has.
    ///
    /// Missing signatures are fetched from the image's registry. No image is downloaded or replaced.
    pub async fn verify_without(&self, name: &str, removal: &KeyRemoval, logins: Keyring) -> Result<(), PullFailure> {
        let images = self.clone();
        let name = name.to_owned();
        let removal = removal.clone();
        let Some(pull) = blocking(move || images.signature_request(&name, removal, &logins)).await? else {
            return Ok(());
        };

        let settings = self.settings();
        let fetched = match settings.config.registries.as_ref().and_then(|registries| registries.puller.as_ref()) {
            Some(puller) => puller.pull(&pull, &mut |_| {}).await,
            None => pull.run_in_process().await,
        };
        fetched.map(drop).map_err(|failure| failure.reported)
    }

    /// Returns the request for the signatures of an image, unless it needs none.
    fn signature_request(
        &self,
        name: &str,
        removal: KeyRemoval,
        logins: &Keyring,
    ) -> Result<Option<Pull>, PullFailure> {
        let settings = self.settings();
        let reference = name.parse::<Reference>().ok().filter(|_| settings.table.user_mapping(name).is_none());
        let Some(reference) = reference else { return Ok(None) };
        let Some((digest, signers)) = self.inner.store.signers(&reference)? else { return Ok(None) };

        let remaining = Trust::from_pem(&removal.remaining);
        let is_affected = signers.iter().any(|key| removal.removed.contains(key));
        if !is_affected || signers.iter().any(|key| remaining.knows(*key)) {
            return Ok(None);
        }

        let is_reachable = |registries: &&Registries| {
            crate::CAN_PULL && (!self.inner.signed_only || registries.is_configured(reference.registry()))
        };
        let Some(registries) = settings.registries(&reference, false).filter(is_reachable) else {
            let message = "it has no registry, so its bundle must be imported again while both keys are trusted";
            return Err(PullFailure::new(PullErrorKind::Node, message));
        };

        let mut pull = Pull::new(&self.inner.store, &reference, registries, logins, &self.inner.access)?;
        pull.signatures_of = Some((digest, removal.remaining));
        Ok(Some(pull))
    }
}
