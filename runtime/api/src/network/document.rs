//! Decoding of one network object. The released [`crate::Object`] has no variants for these kinds.

use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value as Json;

use super::{NetworkObjects, prepare_service};
use crate::defaults::{default_endpoint_slice, default_endpoints, default_network_policy};
use crate::schema::{NETWORK_KINDS, Runner};
use crate::strict;
use crate::tree::Node;
use crate::typed::typed;
use crate::{FieldError, ObjectRules as _};

/// A decoded network object and its position in the file.
pub(crate) struct NetworkDocument {
    /// 1-based index of the document in the file.
    pub(crate) index: usize,
    /// Path of the object within its document: empty, or for example `items[3]` in a `List`.
    pub(crate) prefix: String,
    /// Parsed source of the object, used to look up line numbers.
    pub(crate) node: Node,
    pub(crate) kind: &'static str,
    pub(crate) object: NetworkObject,
}

/// An object of one of the [`NETWORK_KINDS`].
pub(crate) enum NetworkObject {
    Service(Box<Service>),
    Endpoints(Box<Endpoints>),
    EndpointSlice(Box<EndpointSlice>),
    NetworkPolicy(Box<NetworkPolicy>),
}

impl NetworkObject {
    /// Deserializes the result of the schema walk. On failure, returns the path of a field and a message.
    pub(crate) fn from_json(kind: &str, json: &Json) -> Result<Self, (String, String)> {
        Ok(match kind {
            "Service" => Self::Service(Box::new(typed(json)?)),
            "Endpoints" => Self::Endpoints(Box::new(typed(json)?)),
            "EndpointSlice" => Self::EndpointSlice(Box::new(typed(json)?)),
            _ => Self::NetworkPolicy(Box::new(typed(json)?)),
        })
    }

    pub(crate) fn metadata_mut(&mut self) -> &mut ObjectMeta {
        match self {
            Self::Service(object) => &mut object.metadata,
            Self::Endpoints(object) => &mut object.metadata,
            Self::EndpointSlice(object) => &mut object.metadata,
            Self::NetworkPolicy(object) => &mut object.metadata,
        }
    }

    /// Defaults and validates the object. Adds it to `objects` if it is valid, and otherwise returns its errors.
    pub(crate) fn add_to(self, objects: &mut NetworkObjects) -> Vec<FieldError> {
        let errors;
        match self {
            Self::Service(mut object) => {
                object.status = None;
                prepare_service(&mut object, None);
                errors = object.validate();
                objects.services.extend(errors.is_empty().then_some(*object));
            }
            Self::Endpoints(mut object) => {
                default_endpoints(&mut object);
                errors = object.validate();
                objects.endpoints.extend(errors.is_empty().then_some(*object));
            }
            Self::EndpointSlice(mut object) => {
                default_endpoint_slice(&mut object);
                errors = object.validate();
                objects.endpoint_slices.extend(errors.is_empty().then_some(*object));
            }
            Self::NetworkPolicy(mut object) => {
                default_network_policy(&mut object);
                errors = object.validate();
                objects.policies.extend(errors.is_empty().then_some(*object));
            }
        }
        errors
    }
}

/// Returns a warning for each field of a Service, Endpoints, EndpointSlice or NetworkPolicy that has no effect.
///
/// `metadata` and `status` cause no warnings, because an API server maintains them.
pub fn network_warnings(json: &Json) -> Vec<String> {
    let Some(kind) = NETWORK_KINDS.iter().find(|known| json["kind"] == known.kind) else { return Vec::new() };
    let (_, mut findings) = strict::read_json(json, kind.object, Runner::Agent);
    findings.warnings.retain(|warning| !warning.path.starts_with("metadata.") && warning.path != "status");
    findings.warnings.iter().map(|warning| format!("{}: {}", warning.path, warning.message)).collect()
}
