//! Sets a pod's priority and preemption policy from its PriorityClass (META-08).

use husk_api::scheduling::PREEMPT_LOWER_PRIORITY;
use husk_api::view;
use serde_json::Value;

use super::{Admission, forbidden, get};
use crate::quota::Quota;
use crate::registry::priority_classes::system_class;
use crate::resources::{PRIORITY_CLASSES, RESOURCE_QUOTAS, put};
use crate::status::{ApiError, api_error};
use crate::storage::Object;

/// Sets the priority fields of a new pod.
///
/// Unlike upstream, the pod may set them itself unless a user's class applies, because manifests that predate
/// PriorityClasses do so. Where a quota selects classes, it cannot raise its priority, because the quota would miss that.
pub(super) async fn resolve(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    let name = view::Pod::new(admission.object).spec().priority_class_name();
    let system = system_class(name).as_ref().map(Object::from_value);
    let is_system = system.is_some();
    let class = match system {
        None if name.is_empty() => default_class(admission).await?,
        None => get(admission, &PRIORITY_CLASSES, name).await?,
        system => system,
    };
    let (priority, policy) = match &class {
        Some(class) => (class.field("value").to_value(), class.field("preemptionPolicy").to_value()),
        None => (0.into(), PREEMPT_LOWER_PRIORITY.into()),
    };

    let is_raised = admission.object["spec"]["priority"].as_i64() > priority.as_i64();
    let is_strict = (class.is_some() && !is_system) || (is_raised && has_priority_quota(admission).await?);
    for (field, label, computed) in [
        ("priority", "integer value of priority", priority),
        ("preemptionPolicy", "string value of PreemptionPolicy", policy),
    ] {
        let written = &admission.object["spec"][field];
        if written.is_null() {
            put(&mut admission.object["spec"], field, computed);
        } else if (is_strict || is_system) && *written != computed {
            let (written, computed) = (unquoted(written), unquoted(&computed));
            if is_strict {
                let why = format!(
                    "the {label} ({written}) must not be provided in pod spec; priority admission controller computed \
                     {computed} from the given PriorityClass name"
                );
                return Err(forbidden(admission, &why));
            }
            let warning = format!("spec.{field}: {written} overrides the PriorityClass's {computed}; remove the field");
            admission.warnings.push(warning);
        }
    }
    if let Some(class) = class {
        put(&mut admission.object["spec"], "priorityClassName", class.name().into());
    }
    Ok(())
}

async fn has_priority_quota(admission: &Admission<'_>) -> Result<bool, ApiError> {
    let quotas = Quota::list(admission.registry.objects(), Some(view::meta(admission.object).namespace())).await;
    Ok(quotas.map_err(|error| api_error(error, &RESOURCE_QUOTAS, ""))?.iter().any(Quota::has_priority_scope))
}

/// Keeps the fields that [`resolve`] has set if an update omits them.
pub(super) fn keep(old: &Value, new: &mut Value) {
    for field in ["priority", "preemptionPolicy"] {
        if new["spec"][field].is_null() {
            put(&mut new["spec"], field, old["spec"][field].clone());
        }
    }
}

/// Rejects a PriorityClass that would be the second default.
pub(super) async fn check_single_default(admission: &Admission<'_>) -> Result<(), ApiError> {
    if view::PriorityClass::new(admission.object).global_default() != Some(true) {
        return Ok(());
    }
    match default_class(admission).await? {
        Some(other) if other.name() != view::meta(admission.object).name() => {
            let other = other.name();
            let why = format!("PriorityClass {other} is already marked as default. Only one default can exist");
            Err(forbidden(admission, &why))
        }
        _ => Ok(()),
    }
}

/// Returns the default class. Of two that were created concurrently, the one with the lower value applies.
async fn default_class(admission: &Admission<'_>) -> Result<Option<Object>, ApiError> {
    let classes = admission.registry.objects().read_all(&PRIORITY_CLASSES.scope(None)).await;
    let classes = classes.map_err(|error| api_error(error, &PRIORITY_CLASSES, ""))?;
    let defaults = classes.into_iter().filter(|class| class.field("globalDefault").as_bool() == Some(true));
    Ok(defaults.min_by_key(|class| class.field("value").as_i64()))
}

fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
