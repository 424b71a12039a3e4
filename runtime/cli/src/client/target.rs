//! Parses resource arguments: `pods`, `po web`, `pod/web cm/settings`, `pods,cm -l app=web`.

use std::sync::Arc;

use clap::Args;
use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::Failure;
use super::output::name_of;
use super::query::Query;
use super::resources::{Resource, Resources, items};

/// The `--namespace` flag.
#[derive(Args, Clone, Debug)]
pub(crate) struct Namespace {
    /// The namespace
    #[arg(short, long, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
}

impl Namespace {
    /// Returns the given namespace, or the default one.
    pub(crate) fn name(&self) -> &str {
        self.namespace.as_deref().unwrap_or(husk_api::DEFAULT_NAMESPACE)
    }
}

/// Label and field selector flags.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Selectors {
    /// Label selector, such as `app=web,tier!=test`, `app in (a,b)`, `app`, `!app`
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub(crate) selector: Option<String>,
    /// Field selector, such as `status.phase=Running`, `metadata.name!=web`
    #[arg(long, value_name = "FIELDS")]
    pub(crate) field_selector: Option<String>,
}

impl Selectors {
    /// Returns whether no selector is given.
    pub(crate) fn is_empty(&self) -> bool {
        self.selector.is_none() && self.field_selector.is_none()
    }

    /// Returns the selectors as query parameters.
    pub(crate) fn query(&self) -> Query {
        Query::default()
            .maybe("labelSelector", self.selector.as_ref())
            .maybe("fieldSelector", self.field_selector.as_ref())
    }
}

/// An object, or all objects of a resource.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) resource: Arc<Resource>,
    pub(crate) name: Option<String>,
}

impl Target {
    /// Returns the path of the object or collection. A `namespace` of `None` means all namespaces.
    pub(crate) fn path(&self, namespace: Option<&str>) -> String {
        match &self.name {
            Some(name) => self.resource.object(namespace.unwrap_or_default(), name),
            None => self.resource.collection(namespace),
        }
    }
}

/// Parses the resource arguments of a command line.
pub(crate) fn targets(resources: &Resources, args: &[String]) -> Result<Vec<Target>, Failure> {
    let Some((first, names)) = args.split_first() else {
        return Err(Failure::other("Required resource not specified: name one, as in `pods` or `pod/web`"));
    };
    let has_slash = |word: &String| word.contains('/');
    if args.iter().all(has_slash) {
        return args.iter().map(|word| parse_type_and_name(resources, word)).collect();
    }
    if args.iter().any(has_slash) {
        return Err(Failure::other(
            "there is no need to specify a resource type as a separate argument when passing arguments in resource/name form (e.g. 'husk get resource/<resource_name>' instead of 'husk get resource resource/<resource_name>'",
        ));
    }
    let mut targets = Vec::new();
    for word in first.split(',') {
        for resource in resources.resolve(word)? {
            if names.is_empty() {
                targets.push(Target { resource, name: None });
            } else {
                let named = |name: &String| Target { resource: resource.clone(), name: Some(name.clone()) };
                targets.extend(names.iter().map(named));
            }
        }
    }
    Ok(targets)
}

/// Parses a `TYPE/NAME` argument.
pub(super) fn parse_type_and_name(resources: &Resources, word: &str) -> Result<Target, Failure> {
    let malformed = || {
        Failure::Other(format!("arguments in resource/name form must have a single resource and name, not {word:?}"))
    };
    let (kind, name) = word.split_once('/').ok_or_else(|| {
        Failure::other("there must be a resource and a name in each argument when one is in resource/name form")
    })?;
    if kind.is_empty() || name.is_empty() || name.contains('/') {
        return Err(malformed());
    }
    match resources.resolve(kind)?.as_slice() {
        [resource] => Ok(Target { resource: resource.clone(), name: Some(name.into()) }),
        _ => Err(malformed()),
    }
}

/// Fetches the objects that match the targets and selectors, each with a target that names it.
pub(crate) async fn fetch_objects(
    agent: &Agent,
    targets: &[Target],
    namespace: Option<&str>,
    selectors: &Selectors,
) -> Result<Vec<(Target, Value)>, Failure> {
    let mut found = Vec::new();
    for target in targets {
        let request = ApiRequest::get(target.path(namespace));
        if target.name.is_some() {
            found.push((target.clone(), agent.json(request).await?));
            continue;
        }
        let list = agent.json(request.query(selectors.query())).await?;
        for object in items(&list["items"]) {
            let target = Target { name: Some(name_of(object).into()), ..target.clone() };
            found.push((target, object.clone()));
        }
    }
    Ok(found)
}
