//! The cluster IPs and node ports of the stored Services.

use futures_util::FutureExt as _;
use husk_api::{ServiceAllocator, from_json};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::Service;
use serde_json::Value;
use tokio::task::coop::unconstrained;

use super::Objects;
use crate::resources::SERVICES;
use crate::status::{ApiError, api_error};

/// An allocator in which the Services of one revision are reserved.
pub(crate) struct Reservations {
    pub(crate) allocator: ServiceAllocator,
    range: Ipv4Net,
    revision: u64,
}

impl Reservations {
    /// Returns the present reservations. All Services are read only if `earlier` cannot be brought up to date.
    pub(crate) async fn read(objects: &Objects, range: Ipv4Net, earlier: Option<Self>) -> Result<Self, ApiError> {
        if let Some(updated) = earlier.filter(|earlier| earlier.range == range).and_then(|it| it.catch_up(objects)) {
            return Ok(updated);
        }

        let failed = |error| api_error(error, &SERVICES, "");
        let stored = objects.snapshot(&SERVICES.scope(None)).await.map_err(failed)?;
        let mut present = Self { allocator: ServiceAllocator::new(range), range, revision: stored.revision };
        for service in stored {
            present.allocator.reserve(&decode(&service.map_err(failed)?.without_managed_fields())?);
        }
        Ok(present)
    }

    /// Applies the changes since the revision. Returns `None` if the storage does not deliver all of them at once.
    fn catch_up(mut self, objects: &Objects) -> Option<Self> {
        let scope = SERVICES.scope(None);
        let end = objects.storage(&scope.resource).revision();
        let mut watch = objects.watch(scope, self.revision).ok()?;

        while let Some(update) = unconstrained(watch.next_update()).now_or_never() {
            let update = update.ok()?;
            if let Some(before) = update.before {
                self.allocator.release(&decode(&before.without_managed_fields()).ok()?);
            }
            if let Some(after) = update.after {
                self.allocator.reserve(&decode(&after.without_managed_fields()).ok()?);
            }
        }

        self.revision = watch.revision();
        (self.revision >= end).then_some(self)
    }
}

pub(crate) fn decode(service: &Value) -> Result<Service, ApiError> {
    from_json(service).map_err(|error| ApiError::internal(format!("cannot decode a Service: {error}")))
}
