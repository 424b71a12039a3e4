//! Gives a new Ingress the default IngressClass.

use std::cmp::Reverse;

use husk_api::view;

use super::Admission;
use crate::resources::ingresses::{CLASS_ANNOTATION, INGRESS_CLASSES, INGRESSES, is_default_class};
use crate::status::{ApiError, api_error};

pub(super) async fn admit(admission: &mut Admission<'_>) -> Result<(), ApiError> {
    let ingress = &mut *admission.object;
    let is_new = admission.resource.kind == INGRESSES.kind && admission.old.is_none();
    let classes = [&ingress["spec"]["ingressClassName"], &ingress["metadata"]["annotations"][CLASS_ANNOTATION]];
    if !is_new || classes.iter().any(|class| class.is_string()) {
        return Ok(());
    }

    let classes = admission.registry.objects().list(&INGRESS_CLASSES.scope(None)).await;
    let classes = classes.map_err(|error| api_error(error, &INGRESS_CLASSES, ""))?.items;
    // The newest default wins, and then the first by name.
    let defaults = classes.iter().filter(|class| is_default_class(class));
    if let Some(class) = defaults.min_by_key(|class| Reverse(view::meta(class).creation_timestamp())) {
        ingress["spec"]["ingressClassName"] = view::meta(class).name().into();
    }
    Ok(())
}
