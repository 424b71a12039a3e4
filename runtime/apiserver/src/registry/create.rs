//! Creating objects.

use husk_api::RawObject;
use serde_json::Value;

use crate::metadata::{remove_metadata, set_identity};
use crate::registry::admission::{Admission, limits};
use crate::registry::incoming::{self, FieldValidation, Origin, apply_path_identity};
use crate::registry::managed::{FieldManager, Owners};
use crate::registry::{ObjectRef, Registry, WriteOptions, Written, replicas, services};
use crate::resource::Resource;
use crate::resources::{NAMESPACES, as_decoded};
use crate::status::{ApiError, Cause, api_error};
use crate::storage::{Expected, Shared, StorageError};
use crate::types::{Stage, Type, canonicalize};

/// Alphabet of generated name suffixes. It has no vowels, so that suffixes cannot form words.
const SUFFIX_LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
const MAX_NAME_LENGTH: usize = 63;
/// Maximum number of attempts to generate an unused name.
const NAME_ATTEMPTS: usize = 8;

/// Defaults, validates and stores a new object. `applied` has its owners if a server-side apply creates it.
pub(super) async fn create(
    registry: &Registry,
    target: ObjectRef<'_>,
    decoded: RawObject,
    options: &WriteOptions,
    applied: Option<Owners>,
) -> Result<Written, ApiError> {
    let (resource, validation) = (target.resource, options.field_validation);
    let (reading, mut warnings) = incoming::read(resource, &decoded, Origin::Body, validation)?;
    drop(decoded);
    let mut object = reading.object;
    apply_path_identity(resource, &mut object, target.namespace, target.name)?;
    if object["metadata"]["resourceVersion"].as_str().is_some_and(|version| !version.is_empty()) {
        return Err(ApiError::bad_request("resourceVersion should not be set on objects to be created"));
    }
    // `metadata` is always present after typed decoding.
    remove_metadata(
        &mut object,
        &[
            "deletionTimestamp",
            "deletionGracePeriodSeconds",
            "generation",
            "managedFields",
            "resourceVersion",
            "selfLink",
        ],
    );
    set_identity(&mut object);
    replicas::remove_marks(&mut object);

    // The objects of controllers have no owners, which saves flash. They also keep the spelling of their templates.
    let is_tracked = options.field_manager.is_some();
    let canonical = |object: &mut Value| {
        if is_tracked {
            canonicalize(Type::from_resource(resource), object, Stage::Stored);
        }
    };
    let created = || is_tracked.then(|| FieldManager::new(target, options).create(&as_decoded(resource, &object)));
    let owners = applied.or_else(created).unwrap_or_default();

    let disabled = (resource.strategy.drop_disabled)(None, &mut object, registry.node_info());
    if validation != FieldValidation::Ignore {
        warnings.extend(disabled);
    }
    (resource.strategy.prepare_create)(&mut object);

    let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default().to_owned();
    let is_generated = !prefix.is_empty() && object["metadata"]["name"].as_str().unwrap_or_default().is_empty();
    for attempt in 0..NAME_ATTEMPTS {
        if is_generated {
            object["metadata"]["name"] = generate_name(&prefix).into();
        }
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        if attempt == 0 {
            (resource.strategy.default)(&mut object);
            canonical(&mut object);
            let (object_ref, warnings) = (&mut object, &mut warnings);
            Admission { registry, resource, subresource: "", object: object_ref, old: None, warnings }.run().await?;
            let mut errors = reading.refused.clone();
            errors.extend((resource.strategy.validate)(&object, registry.node_info()));
            if !errors.is_empty() {
                return Err(ApiError::invalid_in(resource, &object, errors));
            }
            check_namespace(registry, target, &name).await?;
            // The client was warned about the template from which a controller creates an object.
            if is_tracked {
                warnings.append(&mut husk_api::internal::warnings::for_write(&object, None));
            }
        }
        // Sets the fields that depend on this node or on the name, such as a pod's `spec.nodeName`.
        (resource.strategy.settle)(&mut object, registry.node_info());
        let key = resource.key(target.namespace, &name);
        let storage = registry.objects().storage(&key.resource);
        let allocation = services::allocate(registry, resource, &mut object, None).await?;
        let allocation = limits::enforce(registry, resource, &object, None, allocation).await?;
        canonical(&mut object);
        owners.clone().write_if_fitting(resource, &mut object, None)?;
        let written = if options.dry_run {
            let existing = storage.get(&key).await.map_err(|error| api_error(error, resource, &name))?;
            if existing.is_some() { Err(StorageError::Conflict) } else { Ok(Shared::new(object.clone())) }
        } else if let Some(allocation) = allocation {
            allocation.put(registry, &key, Expected::Absent, object.clone()).await
        } else {
            registry.objects().create(&key, object.clone()).await
        };
        match written {
            Ok(object) => return Ok(Written { object, warnings, is_created: true }),
            Err(StorageError::Conflict) if is_generated && attempt + 1 < NAME_ATTEMPTS => {}
            Err(StorageError::Conflict) => return Err(ApiError::already_exists(resource, &name)),
            Err(error) => return Err(api_error(error, resource, &name)),
        }
    }
    Err(ApiError::already_exists(resource, &prefix))
}

/// Checks that the namespace exists and is not terminating.
async fn check_namespace(registry: &Registry, target: ObjectRef<'_>, name: &str) -> Result<(), ApiError> {
    let resource = target.resource;
    if !resource.namespaced {
        return Ok(());
    }
    let namespace = target.namespace;
    let found = registry.objects().get(&NAMESPACES.key("", namespace)).await;
    match found.map_err(|error| api_error(error, &NAMESPACES, namespace))? {
        None => Err(ApiError::not_found(&NAMESPACES, namespace)),
        Some(found) if is_terminating(&found) => Err(no_new_content(resource, name, namespace)),
        Some(_) => Ok(()),
    }
}

fn is_terminating(namespace: &Value) -> bool {
    !namespace["metadata"]["deletionTimestamp"].is_null()
}

fn no_new_content(resource: &Resource, name: &str, namespace: &str) -> ApiError {
    let why = format!("unable to create new content in namespace {namespace} because it is being terminated");
    ApiError::forbidden(resource, name, &why).causes([Cause {
        reason: "NamespaceTerminating",
        message: format!("namespace {namespace} is being terminated"),
        field: "metadata.namespace".into(),
    }])
}

fn generate_name(prefix: &str) -> String {
    let kept = prefix
        .char_indices()
        .map(|(at, c)| at + c.len_utf8())
        .take_while(|end| *end <= MAX_NAME_LENGTH - SUFFIX_LENGTH);
    let kept = kept.last().unwrap_or(0);
    let random = uuid::Uuid::new_v4();
    let letters = random.as_bytes().iter().take(SUFFIX_LENGTH);
    let suffix = letters.map(|byte| char::from(SUFFIX_LETTERS[usize::from(*byte) % SUFFIX_LETTERS.len()]));
    prefix[..kept].chars().chain(suffix).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_respect_length_limit() {
        let name = generate_name("web-");
        assert!(name.starts_with("web-") && name.len() == 9, "{name}");
        assert_eq!(generate_name(&"x".repeat(200)).len(), 63);
        assert!(generate_name(&"é".repeat(100)).len() <= 63);
    }
}
