//! The quota controller: keeps `status.hard` and `status.used` of every ResourceQuota up to date.

use std::collections::BTreeSet;

use async_trait::async_trait;
use husk_util::progress;

use super::runner::{Controller, Next, Watches};
use crate::objects::Objects;
use crate::quota::usage::usage;
use crate::quota::{Quota, count, limited_resources};
use crate::resource::Resource;
use crate::resources::RESOURCE_QUOTAS;
use crate::storage::{Object, StorageError, Update};

/// The quota controller. It watches only the kinds that some quota limits.
pub(super) struct Quotas {
    objects: Objects,
    /// The namespaces whose quotas have a current status.
    current: BTreeSet<String>,
    /// The other namespaces that have quotas.
    outdated: BTreeSet<String>,
    /// Whether a quota was added, changed or removed since the start.
    has_new_limits: bool,
}

impl Quotas {
    pub(super) fn new(objects: Objects) -> Self {
        Self { objects, current: BTreeSet::new(), outdated: BTreeSet::new(), has_new_limits: false }
    }
}

#[async_trait]
impl Controller for Quotas {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        *self = Self::new(self.objects.clone());
        watches.add(&RESOURCE_QUOTAS)?;

        let quotas = Quota::list(&self.objects, None).await?;
        for resource in limited_resources(&quotas) {
            watches.add(resource)?;
        }
        self.outdated.extend(quotas.iter().map(|quota| quota.namespace().to_owned()));
        Ok(())
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        let is_quota = resource.kind == RESOURCE_QUOTAS.kind;
        self.has_new_limits |=
            is_quota && update.before.as_ref().map(Object::spec_bytes) != update.after.as_ref().map(Object::spec_bytes);

        // A client may have overwritten a quota's status.
        let namespace = &update.key.namespace;
        if self.current.contains(namespace) && (is_quota || affects_usage(resource, update)) {
            self.outdated.extend(self.current.take(namespace));
        }
        self.has_new_limits || !self.outdated.is_empty()
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        if self.has_new_limits {
            return Ok(Next::Restart);
        }

        for namespace in std::mem::take(&mut self.outdated) {
            refresh(&self.objects, &namespace).await?;
            self.current.insert(namespace);
            progress();
        }
        Ok(Next::Wait(None))
    }
}

fn affects_usage(resource: &Resource, update: &Update) -> bool {
    let (Some(before), Some(after)) = (&update.before, &update.after) else { return true };
    // The spec decides on the scopes. The usage of a deleted pod also depends on the time at which it is computed.
    if before.spec_bytes() != after.spec_bytes() || after.is_terminating() {
        return true;
    }

    // An object without a spec, such as a Secret, is only counted.
    let used = |object: &Object| usage(resource, &object.without_managed_fields());
    after.spec().is_set() && used(before) != used(after)
}

/// Counts the objects of a namespace, and writes the statuses of its quotas.
async fn refresh(objects: &Objects, namespace: &str) -> Result<(), StorageError> {
    // Without the lock, an older count could overwrite the status that admission has just written.
    let _lock = objects.quota_accounting.lock().await;
    let mut quotas = Quota::list(objects, Some(namespace)).await?;
    for resource in limited_resources(&quotas) {
        count(objects, resource, &mut quotas).await?;
    }

    for quota in &quotas {
        quota.publish(objects).await?;
    }
    Ok(())
}
