//! Admission for access control: privilege escalation, the ServiceAccounts of pods, and Pod Security.

use serde_json::Value;

use super::Admission;
use crate::access::attributes::Attributes;
use crate::access::namespace_defaults::{DEFAULT_ACCOUNT, ensure_account};
use crate::access::user::Requester;
use crate::access::{escalation, list, pod_security, rbac, text};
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
        let metadata = &admission.object["metadata"];
        // A patch or an update that creates the object has not been authorized to do so.
        if *is_update && old.is_none() {
            let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
            let (group, resource) = (resource.group, resource.plural);
            let create = Attributes { verb: "create", path: None, group, resource, namespace, name };
            rbac::authorize(objects, user, &create).await?;
        }
        escalation::check(objects, user, resource, admission.object, old).await?;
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

/// Names the default account in a pod that projects a token, which is invalid without one. Other pods stay as written.
fn name_default_account(pod: &mut Value) {
    let mut sources = list(&pod["spec"]["volumes"]).iter().flat_map(|volume| list(&volume["projected"]["sources"]));
    if text(&pod["spec"]["serviceAccountName"]).is_empty()
        && sources.any(|source| !source["serviceAccountToken"].is_null())
    {
        for field in ["serviceAccountName", "serviceAccount"] {
            pod["spec"][field] = DEFAULT_ACCOUNT.into();
        }
    }
}

/// Warns if a new pod names a ServiceAccount that does not exist. Unlike upstream, such a pod runs.
async fn check_account(admission: &mut Admission<'_>, has_authority: bool) -> Result<(), ApiError> {
    let (objects, pod) = (admission.registry.objects(), &*admission.object);
    let (namespace, name) = (text(&pod["metadata"]["namespace"]), text(&pod["spec"]["serviceAccountName"]));
    if matches!(name, "" | DEFAULT_ACCOUNT) {
        // In a new namespace, the pod could otherwise start before the controller has created the account.
        if has_authority && let Err(error) = ensure_account(objects, namespace).await {
            tracing::debug!(namespace, %error, "cannot create the default ServiceAccount yet");
        }
        return Ok(());
    }
    let account = objects.get(&SERVICE_ACCOUNTS.key(namespace, name)).await;
    if account.map_err(|error| api_error(error, &SERVICE_ACCOUNTS, name))?.is_none() {
        admission.warnings.push(format!(
            "spec.serviceAccountName: serviceaccount {name:?} not found; the pod runs without a token until it is created"
        ));
    }
    Ok(())
}
