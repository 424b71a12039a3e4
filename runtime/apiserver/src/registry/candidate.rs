//! Turns the object that an update asks for into the one that is stored: decoding, owners, admission and validation.

use std::collections::BTreeSet;

use husk_api::{RawObject, missing_files, placeholder, view};
use serde_json::Value;

use crate::metadata::{remove_duplicate_owners, remove_metadata, take_managed_fields};
use crate::registry::admission::Admission;
use crate::registry::incoming::{self, FieldValidation, Origin, apply_path_identity};
use crate::registry::live::Live;
use crate::registry::managed::{FieldManager, Owners};
use crate::registry::{ObjectRef, Registry, WriteOptions, replicas};
use crate::resource::{Endpoint, Resource};
use crate::resources::workloads::trim_status_write;
use crate::resources::{as_decoded, put};
use crate::status::ApiError;
use crate::types::{Stage, Type, canonicalize};

/// Metadata that only the server changes.
const SERVER_MANAGED_FIELDS: [&str; 7] = [
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The object that an update asks for.
pub(super) struct Desired {
    pub(super) raw: RawObject,
    pub(super) ownership: Ownership,
}

/// The source of the owners after an update.
pub(super) enum Ownership {
    /// The writer owns the fields that it changes.
    Updated(Origin),
    /// They have been computed with the object.
    Known(Owners),
}

/// Returns the valid, canonical result of an update without `managedFields`, its owners, and warnings for the client.
pub(super) async fn candidate(
    registry: &Registry,
    target: ObjectRef<'_>,
    options: &WriteOptions,
    live: &Live,
    Desired { mut raw, ownership }: Desired,
) -> Result<(Value, Owners, Vec<String>), ApiError> {
    let resource = target.resource;
    let old = &live.object;
    let endpoint = target.subresource.map_or(Endpoint::Main, |subresource| subresource.endpoint);
    if placeholder::is_placeholder(old) {
        put(&mut raw.value, placeholder::FIELD, Value::Null);
    }
    trim_status_write(resource, target.subresource, &mut raw.value);
    // `managedFields` can be most of the object, so it bypasses decoding.
    let is_list = raw.value["metadata"]["managedFields"].is_array();
    let submitted = if is_list { take_managed_fields(&mut raw.value) } else { Value::Null };

    let origin = if let Ownership::Updated(origin) = ownership { origin } else { Origin::Body };
    let (reading, mut warnings) = incoming::read(resource, &raw, origin, options.field_validation)?;
    drop(raw);
    let mut object = reading.object;
    apply_path_identity(resource, &mut object, target.namespace, target.name)?;
    preconditions(resource, target.name, old, &object)?;
    replicas::remove_marks(&mut object);
    // A write that omits the marks of a deletion cannot remove them, but it ends their ownership.
    let mut omitted = vec!["deletionTimestamp", "deletionGracePeriodSeconds"];
    omitted.retain(|field| object["metadata"][field].is_null());
    for field in SERVER_MANAGED_FIELDS {
        put(&mut object["metadata"], field, old["metadata"][field].clone());
    }

    let owners = match ownership {
        Ownership::Known(owners) => owners,
        Ownership::Updated(_) => {
            let is_edited = target.subresource.is_none() && submitted != live.stored["metadata"]["managedFields"];
            let edited = is_edited.then(|| Owners::submitted(resource, &submitted, old)).flatten();
            let mut owners = edited.unwrap_or_else(|| live.owners.clone());
            let written = || {
                let mut written = as_decoded(resource, &object);
                remove_metadata(&mut written, &omitted);
                written
            };
            FieldManager::new(target, options).update(old, written, &mut owners);
            owners
        }
    };
    // Upstream does this for a patch only now, after the owners have been computed.
    remove_duplicate_owners(&mut object);

    let has_findings = !warnings.is_empty() || !reading.refused.is_empty();
    let known = has_findings.then(|| (resource.strategy.read)(old).ok()).flatten().unwrap_or_default();
    let known_remarks = BTreeSet::from_iter(known.remarks);
    let known_refused = BTreeSet::from_iter(known.refused);
    warnings.retain(|warning| !known_remarks.contains(warning));

    canonicalize(Type::from_resource(resource), &mut object, Stage::Stored);
    let mut strategy_warnings = (resource.strategy.prepare_update)(old, &mut object, endpoint);
    let mut missing = missing_files::for_object(&object);
    missing.retain(|error| options.is_from_client() && !missing_files::for_object(old).contains(error));
    strategy_warnings.extend((resource.strategy.drop_disabled)(Some(old), &mut object, registry.node_info()));
    if options.field_validation != FieldValidation::Ignore {
        warnings.extend(strategy_warnings);
    }
    (resource.strategy.default)(&mut object);
    canonicalize(Type::from_resource(resource), &mut object, Stage::Stored);

    // Metadata that is written through the status or a binding must pass the checks of the object itself.
    let changes_metadata =
        (endpoint == Endpoint::Status || target.is_binding()) && object["metadata"] != old["metadata"];
    let subresource = target.subresource.filter(|_| !changes_metadata).map_or("", |subresource| subresource.name);
    Admission { registry, resource, subresource, object: &mut object, old: Some(old), warnings: &mut warnings }
        .run()
        .await?;
    let is_new_generation = object["spec"] != old["spec"] && !target.is_binding();
    if let Some(generation) = view::meta(old).generation().filter(|_| is_new_generation) {
        object["metadata"]["generation"] = (generation + 1).into();
    }
    if target.subresource.is_none_or(|subresource| subresource.name == "scale") {
        warnings.append(&mut husk_api::warnings::for_write(&object, Some(old)));
    }
    if object == *old {
        return Ok((object, owners, warnings));
    }

    let validate = |endpoint| (resource.strategy.validate_update)(old, &object, endpoint, registry.node_info());
    let mut errors: Vec<_> = reading.refused.into_iter().filter(|error| !known_refused.contains(error)).collect();
    errors.extend(missing);
    errors.extend(validate(endpoint));
    if changes_metadata && endpoint == Endpoint::Status && errors.is_empty() {
        errors = validate(Endpoint::Main);
    }
    errors.extend(incoming::new_mistakes(&object, Some(old), options));
    if errors.is_empty() {
        Ok((object, owners, warnings))
    } else {
        Err(ApiError::invalid_in(resource, &object, errors))
    }
}

/// Checks the UID and the resource version, if the client specified them.
pub(super) fn preconditions(resource: &Resource, name: &str, current: &Value, object: &Value) -> Result<(), ApiError> {
    let requested = view::meta(object).uid();
    let actual = view::meta(current).uid();
    if !requested.is_empty() && requested != actual {
        let why = format!("Precondition failed: UID in precondition: {requested}, UID in object meta: {actual}");
        return Err(ApiError::conflict(resource, name, &why));
    }
    let requested = view::meta(object).resource_version();
    if !requested.is_empty() && requested != view::meta(current).resource_version() {
        return Err(ApiError::outdated(resource, name));
    }
    Ok(())
}
