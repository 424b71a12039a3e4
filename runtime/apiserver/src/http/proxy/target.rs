//! Finds the pod and the port that `[SCHEME:]NAME[:PORT]` in the path of a proxied request refers to.

use husk_api::json::text;
use serde_json::Value;

use crate::http::api::Api;
use crate::http::route::Location;
use crate::resource::Resource;
use crate::resources::{ENDPOINT_SLICES, PODS, SERVICES, items};
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

/// The label that assigns an EndpointSlice to its Service.
const SERVICE_LABEL: &str = "kubernetes.io/service-name";

#[derive(Clone, Copy)]
pub(super) enum Scheme {
    Http,
    Https,
}

pub(super) struct Target {
    pub(super) scheme: Scheme,
    pub(super) pod: Shared,
    pub(super) port: u16,
}

impl Target {
    pub(super) async fn resolve(api: &Api, location: &Location) -> Result<Self, ApiError> {
        let id = location.name.as_deref().unwrap_or_default();
        let (scheme, name, port) = match id.split(':').collect::<Vec<_>>()[..] {
            [name] => (Scheme::Http, name, ""),
            [name, port] | ["" | "http", name, port] => (Scheme::Http, name, port),
            ["https", name, port] => (Scheme::Https, name, port),
            _ => return Err(ApiError::bad_request(format!("invalid {} request {id:?}", location.resource.singular))),
        };
        let object = get(api, location.resource, location.namespace(), name).await?;
        let object = object.ok_or_else(|| ApiError::not_found(location.resource, name))?;

        if location.resource.kind == SERVICES.kind {
            let found = endpoint(api, &object, port).await?;
            let (pod, port) = found.ok_or_else(|| unavailable(format!("no endpoints available for service {id:?}")))?;
            return Ok(Self { scheme, pod, port });
        }
        let port = pod_port(&object, port).ok_or_else(|| {
            ApiError::bad_request(format!("pod {name} has no port {port:?}; use a number from 1 to 65535"))
        })?;
        Ok(Self { scheme, pod: object, port })
    }

    /// Returns the value of the `Host` header.
    pub(super) fn authority(&self) -> String {
        let ip = self.pod["status"]["podIP"].as_str().filter(|ip| !ip.contains(':'));
        format!("{}:{}", ip.unwrap_or("localhost"), self.port)
    }
}

fn unavailable(message: String) -> ApiError {
    ApiError::new(503, "ServiceUnavailable", message)
}

fn port_number(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

async fn get(api: &Api, resource: &Resource, namespace: &str, name: &str) -> Result<Option<Shared>, ApiError> {
    api.objects().get(&resource.key(namespace, name)).await.map_err(|error| api_error(error, resource, name))
}

async fn list(api: &Api, resource: &Resource, namespace: &str) -> Result<Vec<Shared>, ApiError> {
    let page = api.objects().list(&resource.scope(Some(namespace))).await;
    Ok(page.map_err(|error| api_error(error, resource, ""))?.items)
}

/// Returns the port of a pod with a number or a name. The default is its first port, or 80 if it declares none.
pub(super) fn pod_port(pod: &Value, port: &str) -> Option<u16> {
    let mut declared = items(&pod["spec"]["containers"]).iter().flat_map(|container| items(&container["ports"]));
    match port.parse() {
        Ok(number) => Some(number).filter(|number| *number != 0),
        Err(_) if port.is_empty() => declared.next().map_or(Some(80), |first| port_number(&first["containerPort"])),
        Err(_) => port_number(&declared.find(|it| it["name"] == port)?["containerPort"]),
    }
}

/// Selects a ready endpoint of a Service at random. As upstream, only pods in the Service's namespace qualify.
async fn endpoint(api: &Api, service: &Value, port: &str) -> Result<Option<(Shared, u16)>, ApiError> {
    let [namespace, name] = ["namespace", "name"].map(|field| text(&service["metadata"][field]));
    let port_name = match port.parse::<u64>() {
        Ok(number) => {
            let found = items(&service["spec"]["ports"]).iter().find(|it| it["port"] == number);
            let found =
                found.ok_or_else(|| unavailable(format!("no service port {number} found for service {name:?}")));
            text(&found?["name"])
        }
        Err(_) => port,
    };

    let slices = list(api, &ENDPOINT_SLICES, namespace).await?;
    let mut candidates = Vec::new();
    for slice in slices.iter().filter(|slice| slice["metadata"]["labels"][SERVICE_LABEL] == name) {
        let found = items(&slice["ports"]).iter().find(|it| text(&it["name"]) == port_name);
        let Some(number) = found.and_then(|it| port_number(&it["port"])) else { continue };
        let ready = items(&slice["endpoints"]).iter().filter(|endpoint| endpoint["conditions"]["ready"] != false);
        candidates.extend(ready.map(|endpoint| (endpoint, number)));
    }
    let start = usize::from(uuid::Uuid::new_v4().as_bytes()[0]).checked_rem(candidates.len());
    candidates.rotate_left(start.unwrap_or(0));

    // An endpoint that a user has written may have only an address.
    let needs_list = candidates.iter().any(|(endpoint, _)| endpoint["targetRef"]["name"].is_null());
    let pods = if needs_list { list(api, &PODS, namespace).await? } else { Vec::new() };
    for (endpoint, number) in candidates {
        let has_address = |pod: &Shared| {
            pod["status"]["phase"] == "Running" && endpoint["addresses"][0] == text(&pod["status"]["podIP"])
        };
        let pod = match endpoint["targetRef"]["name"].as_str() {
            Some(name) => get(api, &PODS, namespace, name).await?.filter(has_address),
            None => pods.iter().find(|pod| has_address(pod)).cloned(),
        };
        if let Some(pod) = pod {
            return Ok(Some((pod, number)));
        }
    }
    Ok(None)
}
