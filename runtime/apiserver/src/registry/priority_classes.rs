//! The PriorityClasses that always exist.

use husk_api::scheduling::{PREEMPT_LOWER_PRIORITY, SYSTEM_PRIORITY_CLASSES};
use serde_json::{Value, json};

use crate::metadata::set_identity;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::PRIORITY_CLASSES;
use crate::status::ApiError;
use crate::storage::StorageError;

/// Returns the system class with this name, without reading the storage.
pub(super) fn system_class(name: &str) -> Option<Value> {
    let (_, value, description) = SYSTEM_PRIORITY_CLASSES.iter().find(|(known, ..)| *known == name)?;
    Some(json!({
        "apiVersion": PRIORITY_CLASSES.api_version(),
        "kind": PRIORITY_CLASSES.kind,
        "metadata": {"name": name, "generation": 1},
        "value": value,
        "description": description,
        "preemptionPolicy": PREEMPT_LOWER_PRIORITY,
    }))
}

/// Stores the system classes unless they exist. A failure is only logged, because pods can use the classes anyway and
/// the API must start on a full disk.
pub(super) async fn create_system_classes(objects: &Objects) {
    for (name, ..) in SYSTEM_PRIORITY_CLASSES {
        let Some(mut class) = system_class(name) else { continue };
        set_identity(&mut class);
        match objects.insert(&PRIORITY_CLASSES.key("", name), class).await {
            Ok(_) | Err(StorageError::Conflict) => {}
            Err(error) => tracing::warn!(name, %error, "cannot store a system PriorityClass until the next start"),
        }
    }
}

/// Rejects the deletion of a system class.
pub(super) fn check_deletable(resource: &Resource, name: &str) -> Result<(), ApiError> {
    if resource.kind == PRIORITY_CLASSES.kind && system_class(name).is_some() {
        return Err(ApiError::forbidden(resource, name, "this is a system priority class and cannot be deleted"));
    }
    Ok(())
}
