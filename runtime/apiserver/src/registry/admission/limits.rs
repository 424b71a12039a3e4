//! The last step before an object is stored: the LimitRanges and ResourceQuotas of its namespace.

use husk_api::view;
use serde_json::Value;

use super::limit_ranges;
use super::quotas::{self, Verdict};
use crate::access::user::Requester;
use crate::registry::Registry;
use crate::registry::services::Allocation;
use crate::resource::Resource;
use crate::resources::RESOURCE_QUOTAS;
use crate::status::{ApiError, api_error};

/// Checks a valid object against the limits of its namespace. If a quota is charged, the result includes that charge
/// besides `allocation`, and the caller must store the object with [`Allocation::put`].
pub(in crate::registry) async fn enforce(
    registry: &Registry,
    resource: &Resource,
    object: &Value,
    old: Option<&Value>,
    allocation: Option<Allocation>,
) -> Result<Option<Allocation>, ApiError> {
    let forbidden = |why: &str| {
        let meta = view::meta(object);
        // A controller that retries gets the same message each time, so its events are aggregated.
        let is_generated = old.is_none() && Requester::current().is_none() && !meta.generate_name().is_empty();
        ApiError::forbidden(resource, if is_generated { meta.generate_name() } else { meta.name() }, why)
    };

    if let Some(why) = limit_ranges::violation(registry, resource, object, old).await? {
        return Err(forbidden(&why));
    }

    let verdict = quotas::charge(registry.objects(), resource, object, old).await;
    match verdict.map_err(|error| api_error(error, &RESOURCE_QUOTAS, ""))? {
        Verdict::Free => Ok(allocation),
        Verdict::Charged(charge) => Ok(Some(allocation.unwrap_or_default().with_charge(charge))),
        Verdict::Denied(why) => Err(forbidden(&why)),
    }
}
