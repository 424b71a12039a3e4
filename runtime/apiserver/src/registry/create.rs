//! Creating objects.

use husk_api::{FieldError, RawObject, missing_files, view};
use serde_json::Value;

use crate::metadata::{remove_metadata, set_identity};
use crate::registry::admission::{Admission, limits};
use crate::registry::incoming::{self, FieldValidation, Origin, apply_path_identity};
use crate::registry::managed::{FieldManager, Owners};
use crate::registry::{ObjectRef, Registry, Stored, WriteOptions, replicas, services};
use crate::resource::{NodeInfo, Resource};
use crate::resources::{NAMESPACES, as_decoded};
use crate::status::{ApiError, Cause, api_error};
use crate::storage::{Expected, Object, StorageError};
use crate::types::{Stage, Type, canonicalize};

/// Alphabet of generated name suffixes. It has no vowels, so that suffixes cannot form words.
const SUFFIX_LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
const MAX_NAME_LENGTH: usize = 63;
/// Maximum number of attempts to generate an unused name.
const NAME_ATTEMPTS: usize = 8;

/// Metadata that a client cannot set on a new object.
const IGNORED_METADATA: [&str; 6] =
    ["deletionTimestamp", "deletionGracePeriodSeconds", "generation", "managedFields", "resourceVersion", "selfLink"];

/// A new object with its identity and its defaults, before admission.
struct Draft {
    object: Value,
    owners: Owners,
    warnings: Vec<String>,
    /// Errors about unsupported fields, which are reported with those of validation.
    refused: Vec<FieldError>,
    has_generated_name: bool,
}

/// Defaults, validates and stores a new object. `applied` has its owners if a server-side apply creates it.
pub(super) async fn create(
    registry: &Registry,
    target: ObjectRef<'_>,
    mut request: RawObject,
    options: &WriteOptions,
    applied: Option<Owners>,
) -> Result<Stored, ApiError> {
    let mut attempts = 1;
    loop {
        let draft = Draft::new(registry.node_info(), target, &request, options, applied.clone())?;
        let may_retry = draft.has_generated_name && attempts < NAME_ATTEMPTS;
        if !may_retry {
            // The request may be large, and the write waits for the disk.
            request = RawObject::default();
        }

        match store(registry, target, draft, options).await {
            Err(error) if may_retry && error.is_already_exists() => attempts += 1,
            result => return result,
        }
    }
}

impl Draft {
    fn new(
        node: &NodeInfo,
        target: ObjectRef<'_>,
        request: &RawObject,
        options: &WriteOptions,
        applied: Option<Owners>,
    ) -> Result<Self, ApiError> {
        let resource = target.resource;
        let strategy = &resource.strategy;

        let (reading, mut warnings) = incoming::read(resource, request, Origin::Body, options.field_validation)?;
        let mut object = reading.object;
        reset_metadata(target, &mut object)?;

        let owners = match applied {
            Some(owners) => owners,
            // The objects of controllers have no owners, which saves flash.
            None if options.field_manager.is_none() => Owners::default(),
            None => FieldManager::new(target, options).create(&as_decoded(resource, &object)),
        };

        let mut refused = reading.refused;
        if options.is_from_client() {
            refused.extend(missing_files::for_object(&object));
        }

        let has_generated_name = assign_name(&mut object);
        let disabled = (strategy.drop_disabled)(None, &mut object, node);
        if options.field_validation != FieldValidation::Ignore {
            warnings.extend(disabled);
        }
        (strategy.prepare_create)(&mut object);
        (strategy.default)(&mut object);

        canonicalize_if_tracked(resource, &mut object, options);
        Ok(Self { object, owners, warnings, refused, has_generated_name })
    }
}

/// Admits, validates and writes a new object.
async fn store(
    registry: &Registry,
    target: ObjectRef<'_>,
    draft: Draft,
    options: &WriteOptions,
) -> Result<Stored, ApiError> {
    let Draft { mut object, owners, mut warnings, refused: mut errors, .. } = draft;
    let resource = target.resource;
    let key = resource.key(target.namespace, view::meta(&object).name());
    let failed = |error| match error {
        StorageError::Conflict => ApiError::already_exists(resource, &key.name),
        error => api_error(error, resource, &key.name),
    };

    Admission { registry, resource, subresource: "", object: &mut object, old: None, warnings: &mut warnings }
        .run()
        .await?;
    errors.extend((resource.strategy.validate)(&object, registry.node_info()));
    errors.extend(incoming::new_mistakes(&object, None, options));
    if !errors.is_empty() {
        return Err(ApiError::invalid_in(resource, &object, errors));
    }
    check_namespace(registry, target, &key.name).await?;

    if matches!(resource.kind, "Pod" | "Job")
        && let Some(reason) = registry.refusal.get().and_then(|refusal| refusal.0(&object))
    {
        // Status 403 would count as a fault of the version that is on trial.
        return Err(ApiError::new(503, "ServiceUnavailable", reason));
    }

    // The client was warned about the template from which a controller creates an object.
    if options.field_manager.is_some() {
        warnings.append(&mut husk_api::warnings::for_write(&object, None));
    }

    // Sets the fields that depend on this node or on the name, such as a pod's `spec.nodeName`.
    (resource.strategy.settle)(&mut object, registry.node_info());
    let allocation = services::allocate(registry, resource, &mut object, None).await?;
    let allocation = limits::enforce(registry, resource, &object, None, allocation).await?;
    canonicalize_if_tracked(resource, &mut object, options);
    owners.write_if_fitting(resource, &mut object, None)?;

    let written = if options.dry_run {
        match registry.objects().read(&key).await.map_err(failed)? {
            Some(_) => Err(StorageError::Conflict),
            None => Ok(Object::from_value(&object)),
        }
    } else if let Some(allocation) = allocation {
        allocation.put(registry, &key, Expected::Absent, object).await
    } else {
        registry.objects().insert(&key, object).await
    };
    Ok(Stored { object: written.map_err(failed)?, warnings, is_created: true })
}

/// Replaces the metadata that the request's path or the server determines.
fn reset_metadata(target: ObjectRef<'_>, object: &mut Value) -> Result<(), ApiError> {
    apply_path_identity(target.resource, object, target.namespace, target.name)?;
    if !view::meta(object).resource_version().is_empty() {
        return Err(ApiError::bad_request("resourceVersion should not be set on objects to be created"));
    }

    remove_metadata(object, &IGNORED_METADATA);
    set_identity(object);
    replicas::remove_marks(object);
    Ok(())
}

/// Brings a client's object into its stored form. The objects of controllers keep the spelling of their templates.
fn canonicalize_if_tracked(resource: &Resource, object: &mut Value, options: &WriteOptions) {
    if options.field_manager.is_some() {
        canonicalize(Type::from_resource(resource), object, Stage::Stored);
    }
}

/// Names an object that has only a `generateName`. Returns whether it did.
fn assign_name(object: &mut Value) -> bool {
    let meta = view::meta(object);
    if meta.generate_name().is_empty() || !meta.name().is_empty() {
        return false;
    }

    let name = generate_name(meta.generate_name());
    object["metadata"]["name"] = name.into();
    true
}

/// Checks that the namespace exists and is not terminating.
async fn check_namespace(registry: &Registry, target: ObjectRef<'_>, name: &str) -> Result<(), ApiError> {
    let resource = target.resource;
    if !resource.namespaced {
        return Ok(());
    }
    let namespace = target.namespace;
    let found = registry.objects().read(&NAMESPACES.key("", namespace)).await;
    match found.map_err(|error| api_error(error, &NAMESPACES, namespace))? {
        None => Err(ApiError::not_found(&NAMESPACES, namespace)),
        Some(found) if found.is_terminating() => Err(no_new_content(resource, name, namespace)),
        Some(_) => Ok(()),
    }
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
