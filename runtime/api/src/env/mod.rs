//! The environment of a container (META-02, META-03, META-04).

mod downward;
mod file;
pub(crate) mod origins;
mod probe;
mod services;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use husk_core::expansion::{ByteBudget, TooLong, expand};
use husk_core::spec::ResourceList;
use k8s_openapi::api::core::v1 as k8s;

pub use downward::{field_value, resource_value};
pub use file::{EnvFileError, env_file_value};
pub use probe::probe_command;
pub use services::service_variables;

/// Sources of a container's environment other than the pod itself.
pub trait EnvSources {
    /// Returns a ConfigMap in the pod's namespace.
    fn config_map(&self, name: &str) -> Option<Arc<k8s::ConfigMap>>;
    /// Returns a Secret in the pod's namespace.
    fn secret(&self, name: &str) -> Option<Arc<k8s::Secret>>;
    /// Returns the contents of a file in one of the pod's volumes.
    fn file(&self, volume: &str, path: &str) -> Option<String>;
    /// Returns all Services.
    fn services(&self) -> Arc<[k8s::Service]>;
    /// Returns the node's allocatable resources, which substitute for unset limits.
    fn allocatable(&self) -> &ResourceList;

    /// Returns a message if an object that was not returned exists, but could not be read.
    fn read_error(&self, _resource: &str, _name: &str) -> Option<String> {
        None
    }
}

/// Provides no external sources.
impl EnvSources for () {
    fn config_map(&self, _: &str) -> Option<Arc<k8s::ConfigMap>> {
        None
    }

    fn secret(&self, _: &str) -> Option<Arc<k8s::Secret>> {
        None
    }

    fn file(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn services(&self) -> Arc<[k8s::Service]> {
        Arc::default()
    }

    fn allocatable(&self) -> &ResourceList {
        const { &ResourceList::new() }
    }
}

/// Failure to build a container's environment. The container waits with the reason `CreateContainerConfigError`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EnvError(String);

/// Returns the environment variables of a container in order of definition, without duplicate names.
///
/// Later entries override earlier ones, `env` overrides `envFrom`, and both override Service variables. `$(NAME)`
/// resolves to an earlier variable, or else to a Service variable. Values from `valueFrom` and `envFrom` are not
/// expanded.
///
/// # Errors
/// Returns an error if a non-optional reference cannot be resolved or the environment exceeds the size limit for a
/// process.
pub fn container_env(
    pod: &k8s::Pod,
    container: &k8s::Container,
    sources: &dyn EnvSources,
) -> Result<Vec<(String, String)>, EnvError> {
    let mut env = Env::default();
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        for (key, value) in resolve_env_from(source, sources)? {
            env.set(format!("{prefix}{key}"), value);
        }
    }
    let services = visible_services(pod, sources);
    let mut budget = ByteBudget::default();
    for variable in container.env.iter().flatten() {
        let written = variable.value.as_deref().unwrap_or_default();
        let value = match &variable.value_from {
            Some(origin) if written.is_empty() => match resolve_value_from(origin, pod, container, sources)? {
                Some(value) => value,
                None => continue,
            },
            _ => expand(written, |name| env.get(name).or(services.get(name)), &mut budget).map_err(too_long)?,
        };
        env.set(variable.name.clone(), value);
    }
    for (name, value) in services.variables {
        if env.get(&name).is_none() {
            env.set(name, value);
        }
    }
    Ok(env.variables)
}

/// An insertion-ordered map of variables.
#[derive(Default)]
struct Env {
    variables: Vec<(String, String)>,
    indices: HashMap<String, usize>,
}

impl Env {
    fn get(&self, name: &str) -> Option<&str> {
        self.indices.get(name).map(|&index| self.variables[index].1.as_str())
    }

    fn set(&mut self, name: String, value: String) {
        match self.indices.get(&name) {
            Some(&index) => self.variables[index].1 = value,
            None => {
                self.indices.insert(name.clone(), self.variables.len());
                self.variables.push((name, value));
            }
        }
    }
}

fn too_long(error: TooLong) -> EnvError {
    EnvError(error.to_string())
}

/// Returns the variables for the API server's Service and, unless `enableServiceLinks` is false, for the Services in
/// the pod's namespace.
fn visible_services(pod: &k8s::Pod, sources: &dyn EnvSources) -> Env {
    const MASTER: (&str, &str) = ("default", "kubernetes");
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let links = pod.spec.as_ref().and_then(|spec| spec.enable_service_links).unwrap_or(true);
    let mut by_name: BTreeMap<&str, &k8s::Service> = BTreeMap::new();
    let all = sources.services();
    for service in all.iter().filter(|service| services::has_address(service)) {
        let name = service.metadata.name.as_deref().unwrap_or_default();
        let service_namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        if service_namespace == namespace && links {
            by_name.insert(name, service);
        } else if (service_namespace, name) == MASTER {
            by_name.entry(name).or_insert(service);
        }
    }
    let mut variables = Env::default();
    for (name, value) in service_variables(by_name.into_values()) {
        variables.set(name, value);
    }
    variables
}

/// Returns all variables of an `envFrom` entry.
fn resolve_env_from(source: &k8s::EnvFromSource, sources: &dyn EnvSources) -> Result<Vec<(String, String)>, EnvError> {
    if let Some(reference) = &source.config_map_ref {
        let Some(map) = sources.config_map(&reference.name) else {
            return not_found_unless_optional(sources, "configmaps", &reference.name, reference.optional)
                .map(|()| Vec::new());
        };
        return Ok(map.data.clone().unwrap_or_default().into_iter().collect());
    }
    if let Some(reference) = &source.secret_ref {
        let Some(secret) = sources.secret(&reference.name) else {
            return not_found_unless_optional(sources, "secrets", &reference.name, reference.optional)
                .map(|()| Vec::new());
        };
        let data = secret.data.iter().flatten();
        return Ok(data.map(|(key, value)| (key.clone(), lossy_string(&value.0))).collect());
    }
    Ok(Vec::new())
}

/// Resolves the `valueFrom` of an `env` entry. Returns `None` if the reference is optional and its target is missing.
fn resolve_value_from(
    origin: &k8s::EnvVarSource,
    pod: &k8s::Pod,
    container: &k8s::Container,
    sources: &dyn EnvSources,
) -> Result<Option<String>, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    if let Some(field) = &origin.field_ref {
        return field_value(&field.field_path, pod).map(Some);
    }
    if let Some(field) = &origin.resource_field_ref {
        return resource_value(field, pod, container, sources.allocatable()).map(Some);
    }
    if let Some(reference) = &origin.config_map_key_ref {
        let Some(map) = sources.config_map(&reference.name) else {
            return not_found_unless_optional(sources, "configmaps", &reference.name, reference.optional)
                .map(|()| None);
        };
        let value = map.data.as_ref().and_then(|data| data.get(&reference.key)).cloned();
        return require_key(value, "ConfigMap", namespace, &reference.name, &reference.key, reference.optional);
    }
    if let Some(reference) = &origin.secret_key_ref {
        let Some(secret) = sources.secret(&reference.name) else {
            return not_found_unless_optional(sources, "secrets", &reference.name, reference.optional).map(|()| None);
        };
        let value = secret.data.as_ref().and_then(|data| data.get(&reference.key)).map(|value| lossy_string(&value.0));
        return require_key(value, "Secret", namespace, &reference.name, &reference.key, reference.optional);
    }
    if let Some(reference) = &origin.file_key_ref {
        let optional = reference.optional.unwrap_or_default();
        let missing = |what: String| if optional { Ok(None) } else { Err(EnvError(what)) };
        let k8s::FileKeySelector { key, path, volume_name, .. } = reference;
        let Some(text) = sources.file(volume_name, path) else {
            return missing(format!("no file {path:?} in volume {volume_name:?}"));
        };
        return match env_file_value(&text, key) {
            Ok(Some(value)) => Ok(Some(value)),
            Ok(None) => missing(format!("environment variable key {key:?} not found in file {path:?}")),
            Err(error) => Err(EnvError(format!("file {path:?} in volume {volume_name:?}, {error}"))),
        };
    }
    Ok(Some(String::new()))
}

fn not_found_unless_optional(
    sources: &dyn EnvSources,
    kind: &str,
    name: &str,
    optional: Option<bool>,
) -> Result<(), EnvError> {
    if let Some(message) = sources.read_error(kind, name) {
        return Err(EnvError(message));
    }

    if optional.unwrap_or_default() { Ok(()) } else { Err(EnvError(format!("{kind} {name:?} not found"))) }
}

fn require_key(
    value: Option<String>,
    kind: &str,
    namespace: &str,
    name: &str,
    key: &str,
    optional: Option<bool>,
) -> Result<Option<String>, EnvError> {
    match value {
        None if !optional.unwrap_or_default() => {
            Err(EnvError(format!("couldn't find key {key} in {kind} {namespace}/{name}")))
        }
        value => Ok(value),
    }
}

fn lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
