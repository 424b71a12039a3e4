//! Definitions of the resources `ingresses` and `ingressclasses`. Their objects are stored, and no controller reads
//! them.

use std::collections::BTreeSet;

use husk_api::{ErrorKind, FieldError, view};
use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::{Value, json};

use super::typed::{self, age, or};
use crate::resource::{Column, DecodedObject, NodeInfo, Resource, Strategy, Subresource};

/// The deprecated annotation that names the class of an Ingress.
pub(crate) const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

const NO_EFFECT: &str = "is stored but has no effect, because Husk has no ingress controller; to publish a port, \
    use a Service of type LoadBalancer or NodePort";
/// Maximum number of hosts in a table cell.
const MAX_SHOWN_HOSTS: usize = 3;

/// Ingresses.
pub(crate) static INGRESSES: Resource = Resource {
    short_names: &["ing"],
    subresources: &[Subresource::STATUS],
    strategy: Strategy {
        read: read_ingress,
        prepare_create: |ingress| {
            ingress["metadata"]["generation"] = 1.into();
            ingress["status"] = json!({"loadBalancer": {}});
        },
        prepare_update: typed::keep_status,
        validate: validate_ingress,
        ..typed::plain::<Ingress>()
    },
    columns: &[
        Column::text("Name", "Name of the ingress"),
        Column::text("Class", "Name of its IngressClass"),
        Column::text("Hosts", "Hosts of the rules"),
        Column::text("Address", "Addresses in the status"),
        Column::text("Ports", "80, and 443 with TLS"),
        Column::text("Age", "Time since creation"),
    ],
    row: ingress_row,
    ..typed::resource::<Ingress>("ingress")
};

/// IngressClasses.
pub(crate) static INGRESS_CLASSES: Resource = Resource {
    strategy: Strategy {
        read: |json| typed::read::<IngressClass>(json).map(|class| with_warning(class, NO_EFFECT)),
        default: |class| {
            if let Some(Value::Object(parameters)) = class.pointer_mut("/spec/parameters") {
                let scope = parameters.entry("scope").or_insert(Value::Null);
                if scope.is_null() {
                    *scope = "Cluster".into();
                }
            }
        },
        prepare_create: |class| class["metadata"]["generation"] = 1.into(),
        ..typed::plain::<IngressClass>()
    },
    columns: &[
        Column::text("Name", "Name of the class"),
        Column::text("Controller", "Controller that implements the class"),
        Column::text("Parameters", "Object with the controller's configuration"),
        Column::text("Age", "Time since creation"),
    ],
    row: class_row,
    ..typed::resource::<IngressClass>("ingressclass")
};

/// Adds a warning that consists of the object's kind and name, followed by `predicate`.
pub(super) fn with_warning(mut decoded: DecodedObject, predicate: &str) -> DecodedObject {
    let object = view::Object::new(&decoded.object);
    let name = or(object.meta().name(), object.meta().generate_name());
    decoded.remarks.push(format!("{} {name:?} {predicate}", object.kind()));
    decoded
}

/// Returns whether an IngressClass is marked as the default.
pub(crate) fn is_default_class(class: &Value) -> bool {
    class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true"
}

fn read_ingress(json: &Value) -> Result<DecodedObject, String> {
    let mut decoded = with_warning(typed::read::<Ingress>(json)?, NO_EFFECT);
    let ingress = &mut decoded.object;
    if ingress["status"]["loadBalancer"].is_null() {
        ingress["status"]["loadBalancer"] = json!({});
    }

    if ingress["metadata"]["annotations"][CLASS_ANNOTATION].is_string() && ingress["spec"]["ingressClassName"].is_null()
    {
        let warning =
            format!("annotation {CLASS_ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead");
        decoded.remarks.push(warning);
    }
    Ok(decoded)
}

/// Validates a new Ingress. An update may leave the annotation and the field different.
fn validate_ingress(ingress: &Value, node: &NodeInfo) -> Vec<FieldError> {
    let mut errors = typed::validate::<Ingress>(ingress, node);

    let annotated = view::meta(ingress).annotations().get(CLASS_ANNOTATION);
    if annotated.zip(view::Ingress::new(ingress).spec().ingress_class_name_opt()).is_some_and(|(a, b)| a != b) {
        errors.push(FieldError {
            field: format!("annotations.{CLASS_ANNOTATION}"),
            kind: ErrorKind::Invalid,
            detail: "must match `ingressClassName` when both are specified".into(),
        });
    }
    errors
}

fn ingress_row(ingress: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::Ingress::new(ingress).spec();
    let mut hosts: Vec<&str> = spec.rules().map(|rule| rule.host()).filter(|it| !it.is_empty()).collect();
    let more = match hosts.len().saturating_sub(MAX_SHOWN_HOSTS) {
        0 => String::new(),
        count => format!(" + {count} more..."),
    };
    hosts.truncate(MAX_SHOWN_HOSTS);

    let points = view::Ingress::new(ingress).status().load_balancer().ingress();
    let addresses: BTreeSet<&str> = points.map(|point| or(point.ip(), point.hostname())).collect();

    vec![
        view::meta(ingress).name().into(),
        or(spec.ingress_class_name(), "<none>").into(),
        if hosts.is_empty() { "*".into() } else { (hosts.join(",") + &more).into() },
        Vec::from_iter(addresses).join(",").into(),
        if spec.tls().is_empty() { "80" } else { "80, 443" }.into(),
        age(ingress, now).into(),
    ]
}

fn class_row(class: &Value, now: Timestamp) -> Vec<Value> {
    let spec = view::IngressClass::new(class).spec();
    let name = spec.parameters().name();
    let parameters = match (spec.parameters().kind(), spec.parameters().api_group()) {
        ("", _) => "<none>".to_owned(),
        (kind, "") => format!("{kind}/{name}"),
        (kind, group) => format!("{kind}.{group}/{name}"),
    };

    let mark = if is_default_class(class) { " (default)" } else { "" };
    vec![
        format!("{}{mark}", view::meta(class).name()).into(),
        spec.controller().into(),
        parameters.into(),
        age(class, now).into(),
    ]
}
