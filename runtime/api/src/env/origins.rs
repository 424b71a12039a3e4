//! The values that a container's environment takes from ConfigMaps and Secrets.

use std::cell::Cell;

use husk_core::expansion::{ByteBudget, expand};
use k8s_openapi::api::core::v1 as k8s;

use super::{Env, EnvSources, lossy_string, resolve_env_from};

/// A ConfigMap or a Secret in the pod's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EnvOrigin<'a> {
    /// `configmaps` or `secrets`.
    pub resource: &'static str,
    /// The object's name.
    pub name: &'a str,
    /// Whether the container can start without the object.
    pub is_optional: bool,
}

impl<'a> EnvOrigin<'a> {
    fn new(resource: &'static str, name: &'a str, optional: Option<bool>) -> Self {
        Self { resource, name, is_optional: optional == Some(true) }
    }

    fn from_source(source: &'a k8s::EnvFromSource) -> Option<Self> {
        let map = source.config_map_ref.as_ref().map(|it| Self::new("configmaps", &it.name, it.optional));
        map.or(source.secret_ref.as_ref().map(|it| Self::new("secrets", &it.name, it.optional)))
    }

    /// Returns the object and the key of a variable.
    fn from_variable(variable: &'a k8s::EnvVar) -> Option<(Self, &'a str)> {
        let source = variable.value_from.as_ref().filter(|_| variable.value.as_ref().is_none_or(String::is_empty))?;
        let map =
            source.config_map_key_ref.as_ref().map(|it| (Self::new("configmaps", &it.name, it.optional), &*it.key));
        map.or(source.secret_key_ref.as_ref().map(|it| (Self::new("secrets", &it.name, it.optional), &*it.key)))
    }

    fn value(self, key: &str, sources: &dyn EnvSources) -> Option<String> {
        match self.resource {
            "secrets" => Some(lossy_string(&sources.secret(self.name)?.data.as_ref()?.get(key)?.0)),
            _ => sources.config_map(self.name)?.data.as_ref()?.get(key).cloned(),
        }
    }
}

/// Returns the object of each reference in a container's variables. Reads no data.
pub fn env_origins(container: &k8s::Container) -> impl Iterator<Item = EnvOrigin<'_>> {
    let whole = container.env_from.iter().flatten().filter_map(EnvOrigin::from_source);
    whole.chain(container.env.iter().flatten().filter_map(|variable| Some(EnvOrigin::from_variable(variable)?.0)))
}

/// Calls `visit` with the origin, the variable and the value of each entry of a ConfigMap or a Secret that reaches the
/// container. An overridden variable counts only if `$(NAME)` has copied it. Missing objects and keys are skipped.
pub fn visit_env_values(
    container: &k8s::Container,
    sources: &dyn EnvSources,
    visit: &mut dyn FnMut(EnvOrigin<'_>, &str, &str),
) {
    let mut traced = TracedEnv { env: Env::default(), traces: Vec::new(), visit };
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        for (key, value) in resolve_env_from(source, sources).unwrap_or_default() {
            traced.set(format!("{prefix}{key}"), value, EnvOrigin::from_source(source));
        }
    }

    for variable in container.env.iter().flatten() {
        if let Some((origin, key)) = EnvOrigin::from_variable(variable) {
            if let Some(value) = origin.value(key, sources) {
                traced.set(variable.name.clone(), value, Some(origin));
            }
        } else {
            traced.mark_copied(variable.value.as_deref().unwrap_or_default());
            traced.set(variable.name.clone(), String::new(), None);
        }
    }

    (0..traced.traces.len()).for_each(|index| traced.visit(index));
}

/// An environment that knows where its values are from.
struct TracedEnv<'a> {
    env: Env,
    /// One entry for each variable of `env`.
    traces: Vec<Trace<'a>>,
    visit: &'a mut dyn FnMut(EnvOrigin<'_>, &str, &str),
}

struct Trace<'a> {
    origin: Option<EnvOrigin<'a>>,
    is_copied: Cell<bool>,
}

impl<'a> TracedEnv<'a> {
    fn set(&mut self, name: String, value: String, origin: Option<EnvOrigin<'a>>) {
        let trace = Trace { origin, is_copied: Cell::new(false) };
        match self.env.indices.get(&name).copied() {
            Some(index) => {
                if self.traces[index].is_copied.get() {
                    self.visit(index);
                }
                self.traces[index] = trace;
            }
            None => self.traces.push(trace),
        }
        self.env.set(name, value);
    }

    /// Marks the variables to which a text refers.
    fn mark_copied(&self, text: &str) {
        let mark = |name: &str| {
            self.traces[*self.env.indices.get(name)?].is_copied.set(true);
            Some("")
        };
        // The container's start reports a text that is too long.
        let _ = expand(text, mark, &mut ByteBudget::default());
    }

    fn visit(&mut self, index: usize) {
        let (name, value) = &self.env.variables[index];
        if let Some(origin) = self.traces[index].origin {
            (self.visit)(origin, name, value);
        }
    }
}
