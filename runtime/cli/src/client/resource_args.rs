//! Selects the objects that a subcommand acts on: by name, by selector or from files.

use clap::Args;
use serde_json::Value;

use super::connection::Agent;
use super::failure::Failure;
use super::files::Files;
use super::resources::Resources;
use super::target::{Namespace, Selectors, Target, fetch_objects, targets};

/// Arguments shared by the subcommands that act on objects.
#[derive(Args, Clone, Debug)]
pub(crate) struct ResourceArgs {
    /// Resources, such as `pods`, `pod web`, `po web db`, `pod/web cm/settings`, `pods,cm`, `all`
    #[arg(value_name = "TYPE[/NAME] [NAME]", required_unless_present = "filename")]
    what: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    pub(crate) namespace: Namespace,
    /// Select objects in all namespaces
    #[arg(short = 'A', long)]
    pub(crate) all_namespaces: bool,
    #[command(flatten)]
    pub(crate) selectors: Selectors,
}

/// A target and its namespace. `None` means all namespaces.
pub(crate) type ScopedTarget = (Target, Option<String>);

impl ResourceArgs {
    /// Returns the targets as written on the command line: named objects and whole resource types.
    pub(crate) fn targets(&self, resources: &Resources) -> Result<Vec<ScopedTarget>, Failure> {
        if self.is_from_files() {
            return self.files.targets(resources, &self.namespace);
        }
        let targets = targets(resources, &self.what)?;
        if self.all_namespaces && targets.iter().any(|target| target.name.is_some()) {
            return Err(Failure::other("a resource cannot be retrieved by name across all namespaces"));
        }
        Ok(targets.into_iter().map(|target| (target, self.namespace().map(str::to_owned))).collect())
    }

    /// Resolves the targets to named objects. A target without a name requires a selector or `all`.
    pub(crate) async fn objects(&self, agent: &Agent, all: bool) -> Result<Vec<ScopedTarget>, Failure> {
        let selects_many = all || !self.selectors.is_empty();
        let mut objects = Vec::new();
        for (target, namespace) in self.targets(&Resources::discover(agent).await?)? {
            if target.name.is_some() && selects_many && !self.is_from_files() {
                return Err(Failure::other("name cannot be provided when a selector is specified"));
            }
            if target.name.is_some() {
                objects.push((target, namespace));
                continue;
            }
            if !selects_many {
                return Err(Failure::other("resource(s) were provided, but no name was specified"));
            }
            let found = fetch_objects(agent, &[target], namespace.as_deref(), &self.selectors).await?;
            let namespace_of = |object: &Value| object["metadata"]["namespace"].as_str().map(str::to_owned);
            objects.extend(found.into_iter().map(|(target, object)| (target, namespace_of(&object))));
        }
        Ok(objects)
    }

    /// Returns whether the objects are specified by manifests.
    pub(crate) fn is_from_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// Returns the namespace to search, or `None` for all namespaces.
    pub(crate) fn namespace(&self) -> Option<&str> {
        (!self.all_namespaces).then(|| self.namespace.name())
    }

    /// Returns the message for an empty result.
    pub(crate) fn no_resources_message(&self, is_namespaced: bool) -> String {
        no_resources_in(self.namespace().filter(|_| is_namespaced))
    }
}

/// Returns the message for an empty result in `namespace`, or in any namespace if it is `None`.
pub(crate) fn no_resources_in(namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("No resources found in {namespace} namespace."),
        None => "No resources found".into(),
    }
}
