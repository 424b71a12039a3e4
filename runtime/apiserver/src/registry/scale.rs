//! Writes to the scale subresource. Each one becomes an update of the workload's `spec.replicas` and of its owners.

use husk_api::RawObject;
use serde_json::Value;

use crate::registry::candidate::{Desired, Ownership, preconditions};
use crate::registry::incoming::{self, Origin, apply_path_identity};
use crate::registry::live::Live;
use crate::registry::managed::FieldManager;
use crate::registry::patch::Patch;
use crate::registry::{ObjectRef, Registry, WriteOptions, Written, update};
use crate::resources::as_decoded;
use crate::resources::workloads::{SCALES, scale_of};
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

/// A write to a `Scale`.
#[derive(Clone, Copy)]
enum ScaleWrite<'a> {
    Replace(&'a RawObject),
    Patch(&'a Patch),
}

impl Registry {
    /// Returns the `Scale` of a workload.
    pub(crate) async fn scale(&self, target: ObjectRef<'_>) -> Result<Value, ApiError> {
        let found = self.objects().get(&target.key()).await;
        let found = found.map_err(|error| api_error(error, target.resource, target.name))?;
        found.map(|workload| scale_of(&workload)).ok_or_else(|| ApiError::not_found(target.resource, target.name))
    }

    /// Replaces the `Scale` of a workload. Its uid and resource version, if it has them, must be the workload's.
    pub(crate) async fn update_scale(
        &self,
        target: ObjectRef<'_>,
        scale: &RawObject,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        self.write_scale(target, ScaleWrite::Replace(scale), options).await
    }

    /// Patches the `Scale` of a workload.
    pub(crate) async fn patch_scale(
        &self,
        target: ObjectRef<'_>,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        self.write_scale(target, ScaleWrite::Patch(patch), options).await
    }

    async fn write_scale(
        &self,
        target: ObjectRef<'_>,
        write: ScaleWrite<'_>,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        let warnings = std::sync::OnceLock::new();
        let desired = |live: &Live| {
            let (desired, found) = self.scaled(target, write, options, live)?;
            warnings.get_or_init(|| found);
            Ok(desired)
        };
        let written = Box::pin(update::change(self, target, options, &desired)).await?;
        let mut warnings: Vec<String> = warnings.into_inner().unwrap_or_default();
        warnings.extend(written.warnings);
        Ok(Written {
            object: Shared::new(scale_of(&written.object.without_managed_fields())),
            warnings,
            is_created: false,
        })
    }

    /// Returns the workload after a write to its `Scale`, and warnings for the client.
    fn scaled(
        &self,
        target: ObjectRef<'_>,
        write: ScaleWrite<'_>,
        options: &WriteOptions,
        live: &Live,
    ) -> Result<(Desired, Vec<String>), ApiError> {
        let manager = FieldManager::new(target, options).for_payload(&SCALES);
        let before = scale_of(&live.object);
        let mut scale_owners = live.owners.to_scale();
        let (value, repeated, origin) = match write {
            ScaleWrite::Replace(raw) => (raw.value.clone(), raw.repeated.clone(), Origin::Body),
            ScaleWrite::Patch(Patch::Apply { object, duplicates }) => {
                (manager.apply(Some(&before), object, &mut scale_owners)?, duplicates.clone(), Origin::Body)
            }
            ScaleWrite::Patch(patch) => (patch.apply_to(&SCALES, before.clone())?, Vec::new(), Origin::Patch),
        };

        let (decoded, warnings) =
            incoming::read(&SCALES, &RawObject { value, repeated }, origin, options.field_validation)?;
        let mut scale = decoded.object;
        apply_path_identity(&SCALES, &mut scale, target.namespace, target.name)?;
        let errors = (SCALES.strategy.validate)(&scale, self.node_info());
        if !errors.is_empty() {
            return Err(ApiError::invalid(&SCALES, target.name, &errors));
        }
        preconditions(target.resource, target.name, &before, &scale)?;
        if !matches!(write, ScaleWrite::Patch(Patch::Apply { .. })) {
            manager.update(&before, || as_decoded(&SCALES, &scale), &mut scale_owners);
        }

        let mut owners = live.owners.clone();
        owners.merge_scale(&scale_owners, target.resource);
        let mut value = live.object.clone();
        // Go clients omit a count of 0.
        value["spec"]["replicas"] = scale["spec"]["replicas"].as_i64().unwrap_or(0).into();
        Ok((Desired { raw: RawObject { value, repeated: Vec::new() }, ownership: Ownership::Known(owners) }, warnings))
    }
}
