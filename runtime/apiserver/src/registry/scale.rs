//! Writes to the scale subresource. Each one becomes a patch of the workload's `spec.replicas`.

use husk_api::RawObject;
use serde_json::{Value, json};

use crate::registry::incoming::{self, apply_path_identity};
use crate::registry::patch::{Applier, Patch};
use crate::registry::{ObjectRef, Registry, WriteOptions, Written};
use crate::resources::put;
use crate::resources::workloads::{SCALES, scale_of};
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

/// Maximum number of attempts for a patch that conflicts with concurrent writes.
const ATTEMPTS: usize = 8;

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
        self.write_scale(target, scale, false, options).await
    }

    /// Patches the `Scale` of a workload.
    pub(crate) async fn patch_scale(
        &self,
        target: ObjectRef<'_>,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        if let Patch::Apply { object, duplicates } = patch {
            let scale = RawObject { value: object.clone(), repeated: duplicates.clone() };
            return self.write_scale(target, &scale, true, options).await;
        }
        // Only a server-side apply uses the field manager.
        let applier = Applier { manager: String::new(), force: false, subresource: String::new() };
        for _ in 0..ATTEMPTS {
            let current = self.scale(target).await?;
            let scale = RawObject { value: patch.apply_to(&applier, &SCALES, &current)?, repeated: Vec::new() };
            match self.update_scale(target, &scale, options).await {
                // The workload has changed since it was read. A precondition in the patch fails on the next attempt.
                Err(error) if error.code == 409 && scale.value["metadata"] == current["metadata"] => {}
                result => return result,
            }
        }
        Err(ApiError::outdated(target.resource, target.name))
    }

    async fn write_scale(
        &self,
        target: ObjectRef<'_>,
        scale: &RawObject,
        is_apply: bool,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        let (decoded, warnings) = incoming::read(&SCALES, scale, options.field_validation)?;
        let mut scale = decoded.object;
        apply_path_identity(&SCALES, &mut scale, target.namespace, target.name)?;
        let errors = (SCALES.strategy.validate)(&scale, self.node_info());
        if !errors.is_empty() {
            return Err(ApiError::invalid(&SCALES, target.name, &errors));
        }
        let mut object = json!({"metadata": {}});
        for field in ["uid", "resourceVersion"] {
            put(&mut object["metadata"], field, scale["metadata"][field].clone());
        }
        // Go clients omit a count of 0. In a server-side apply, the client does not manage a field that it omits.
        if let Some(replicas) = scale["spec"]["replicas"].as_i64().or((!is_apply).then_some(0)) {
            object["spec"]["replicas"] = replicas.into();
        }
        let patch = if is_apply { Patch::Apply { object, duplicates: Vec::new() } } else { Patch::Merge(object) };
        let written = Box::pin(self.patch(target, &patch, options)).await?;
        Ok(Written { object: Shared::new(scale_of(&written.object)), warnings, is_created: false })
    }
}
