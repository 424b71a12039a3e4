//! Admission of claims and volumes: the default class, the protection finalizers, and permission to expand a claim.

use husk_api::storage::{self, CLAIM_PROTECTION, VOLUME_PROTECTION};
use husk_api::view;
use serde_json::Value;

use super::Admission;
use crate::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES, items};
use crate::status::{ApiError, api_error};

pub(super) async fn admit(request: &mut Admission<'_>) -> Result<(), ApiError> {
    let is_claim = request.resource.kind == PERSISTENT_VOLUME_CLAIMS.kind;
    match request.old {
        None if is_claim => {
            add_finalizer(request.object, CLAIM_PROTECTION);
            set_default_class(request).await
        }
        None if request.resource.kind == PERSISTENT_VOLUMES.kind => {
            add_finalizer(request.object, VOLUME_PROTECTION);
            Ok(())
        }
        Some(old) if is_claim && storage::requested_bytes(request.object) > storage::requested_bytes(old) => {
            check_expansion(request, old).await
        }
        _ => Ok(()),
    }
}

fn add_finalizer(object: &mut Value, finalizer: &str) {
    let mut finalizers = items(&object["metadata"]["finalizers"]).to_vec();
    if !finalizers.iter().any(|present| present == finalizer) {
        finalizers.push(finalizer.into());
        object["metadata"]["finalizers"] = finalizers.into();
    }
}

async fn set_default_class(request: &mut Admission<'_>) -> Result<(), ApiError> {
    if storage::class_name(request.object).is_some() {
        return Ok(());
    }
    let classes = request.registry.objects().list(&STORAGE_CLASSES.scope(None)).await;
    let classes = classes.map_err(|error| api_error(error, &STORAGE_CLASSES, ""))?.items;
    if let Some(name) = storage::default_class(classes.iter().map(|class| &**class)) {
        request.object["spec"]["storageClassName"] = name.into();
    }
    Ok(())
}

async fn check_expansion(request: &Admission<'_>, old: &Value) -> Result<(), ApiError> {
    let name = view::meta(old).name();
    let forbidden = |why| Err(ApiError::forbidden(&PERSISTENT_VOLUME_CLAIMS, name, why));
    if view::PersistentVolumeClaim::new(old).status().phase() != "Bound" {
        return forbidden("Only bound persistent volume claims can be expanded");
    }
    let class_name = storage::class_name(old).unwrap_or_default();
    let class = request.registry.objects().read(&STORAGE_CLASSES.key("", class_name)).await;
    let is_allowed = match class.map_err(|error| api_error(error, &STORAGE_CLASSES, class_name))? {
        Some(class) => class.field("allowVolumeExpansion").as_bool() == Some(true),
        None => storage::is_implied_class(class_name),
    };
    if is_allowed {
        return Ok(());
    }
    forbidden(
        "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support \
         resize",
    )
}
