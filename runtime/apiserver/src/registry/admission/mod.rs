//! Admission: the steps of a create or an update that depend on other objects.

mod access;
mod ingress_class;
mod limit_ranges;
pub(super) mod limits;
mod placement;
pub(super) mod quotas;
mod storage;

use serde_json::Value;

use crate::registry::Registry;
use crate::resource::Resource;
use crate::status::ApiError;

/// An object that is about to be created or updated. It has its defaults, and is validated afterwards.
pub(super) struct Admission<'a> {
    pub(super) registry: &'a Registry,
    pub(super) resource: &'static Resource,
    /// Name of the subresource, or empty for the object itself.
    pub(super) subresource: &'static str,
    pub(super) object: &'a mut Value,
    /// The stored object, or `None` for a create.
    pub(super) old: Option<&'a Value>,
    /// Warnings for the client.
    pub(super) warnings: &'a mut Vec<String>,
}

impl Admission<'_> {
    /// Runs all admission steps. They may change the object.
    pub(super) async fn run(mut self) -> Result<(), ApiError> {
        limit_ranges::apply_defaults(&mut self).await?;
        ingress_class::admit(&mut self).await?;
        placement::admit(&mut self).await?;
        storage::admit(&mut self).await?;
        access::admit(&mut self).await
    }
}
