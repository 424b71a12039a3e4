//! Admission for access control: the node's marks, privilege escalation, the ServiceAccounts of pods, and Pod Security.

use husk_api::manifest::template_path;
use husk_api::{node_marks, view};
use serde_json::{Value, json};

use super::Admission;
use crate::access::attributes::Attributes;
use crate::access::namespace_defaults::{DEFAULT_ACCOUNT, ensure_account};
use crate::access::user::Requester;
use crate::access::{escalation, pod_security, rbac};
use crate::resources::PODS;
use crate::resources::access::SERVICE_ACCOUNTS;
use crate::status::{ApiError, api_error};

pub(super) async fn admit(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    let Admission { registry, resource, subresource, old, .. } = *admission;
    if !matches!(subresource, "" | "ephemeralcontainers") {
        return Ok(());
    }
    let (objects, requester) = (registry.objects(), Requester::current());
    if let Some(Requester { user, is_update, .. }) = requester.as_deref() {
        // A patch or an update that creates the object has not been authorized to do so.
        if *is_update && old.is_none() {
            let namespace = view::meta(admission.object).namespace();
            let name = view::meta(admission.object).name();
            let (group, resource) = (resource.group, resource.plural);
            let create = Attributes { verb: "create", path: None, group, resource, namespace, name };
            rbac::authorize(objects, user, &create).await?;
        }
        escalation::check(objects, user, resource, admission.object, old).await?;
        ignore_node_marks(admission);
    }
    admission.warnings.extend(pod_security::admit(objects, resource, admission.object, old).await?);
    if resource.kind == PODS.kind {
        name_default_account(admission.object);
        if old.is_none() {
            check_account(admission, requester.is_some_and(|requester| requester.has_authority)).await?;
        }
    }
    Ok(())
}

/// Undoes a client's changes to the node's marks on a pod. Those of a template are removed from each of its pods.
fn ignore_node_marks(admission: &mut Admission<'_>) {
    let (prefix, fields) = match template_path(admission.resource.kind) {
        Some(path) => {
            let template = path.split('.').fold(&*admission.object, |value, field| &value[field]);
            (format!("{path}."), node_marks::reset(&mut json!({"metadata": template["metadata"]}), &Value::Null))
        }
        None if admission.resource.kind == PODS.kind => {
            (String::new(), node_marks::reset(admission.object, admission.old.unwrap_or(&Value::Null)))
        }
        None => return,
    };

    for field in fields {
        admission.warnings.push(format!("{prefix}{field}: only the node can set, change or remove it"));
    }
}

/// Names the default account in a pod that projects a token, which is invalid without one. Other pods stay as written.
fn name_default_account(pod: &mut Value) {
    let spec = view::Pod::new(pod).spec();
    let has_token =
        |volume: view::Volume<'_>| volume.projected().sources().any(|source| source.service_account_token().is_set());
    if spec.service_account_name().is_empty() && spec.volumes().any(has_token) {
        for field in ["serviceAccountName", "serviceAccount"] {
            pod["spec"][field] = DEFAULT_ACCOUNT.into();
        }
    }
}

/// Warns if a new pod names a ServiceAccount that does not exist. Unlike upstream, such a pod runs.
async fn check_account(admission: &mut Admission<'_>, has_authority: bool) -> Result<(), ApiError> {
    let objects = admission.registry.objects();
    let pod = view::Pod::new(admission.object);
    let namespace = pod.meta().namespace();
    let name = pod.spec().service_account_name();
    if matches!(name, "" | DEFAULT_ACCOUNT) {
        // In a new namespace, the pod could otherwise start before the controller has created the account.
        if has_authority && let Err(error) = ensure_account(objects, namespace).await {
            tracing::debug!(namespace, %error, "cannot create the default ServiceAccount yet");
        }
        return Ok(());
    }
    let account = objects.read(&SERVICE_ACCOUNTS.key(namespace, name)).await;
    if account.map_err(|error| api_error(error, &SERVICE_ACCOUNTS, name))?.is_none() {
        admission.warnings.push(format!(
            "spec.serviceAccountName: serviceaccount {name:?} not found; the pod runs without a token until it is created"
        ));
    }
    Ok(())
}
