//! `husk create`: creates objects from manifests.

use clap::Args;

use super::connection::{Agent, ApiRequest, Connection};
use super::failure::{Failure, for_each_reporting};
use super::files::{Files, ManifestObject, served};
use super::output::{OutputFormat, Printer, line};
use super::query::Query;
use super::resources::Resources;
use super::target::Namespace;

/// Arguments of `husk create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    namespace: Namespace,
    /// `server`: validate on the server without creating anything
    #[arg(long, value_name = "MODE", value_parser = ["none", "server"], default_value = "none")]
    dry_run: String,
    /// Output format: json, yaml, name
    #[arg(short, long, value_name = "FORMAT", value_parser = OutputFormat::parse)]
    output: Option<OutputFormat>,
    #[command(flatten)]
    connection: Connection,
}

impl Create {
    /// Creates the objects in order. A failure does not stop the remaining ones.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let (objects, warnings) = self.files.checked()?;
        let agent = self.connection.agent().with_known_warnings(warnings);
        let resources = Resources::discover(&agent).await?;
        let mut printer = self.output.clone().map(Printer::new);
        for_each_reporting(served(objects, &resources), async |manifest_object| {
            self.create(&agent, &resources, manifest_object, &mut printer).await
        })
        .await
    }

    async fn create(
        &self,
        agent: &Agent,
        resources: &Resources,
        manifest_object: ManifestObject,
        printer: &mut Option<Printer>,
    ) -> Result<(), Failure> {
        let resolved = manifest_object.resolve(resources, &self.namespace)?;
        let query = Query::default()
            .with("fieldManager", "husk-create")
            .with("fieldValidation", "Strict")
            .maybe("dryRun", (self.dry_run == "server").then_some("All"));
        let path = resolved.target.resource.collection(resolved.namespace.as_deref());
        let request = ApiRequest::with("POST", path, &resolved.source.object(resolved.namespace.as_deref()));
        let object =
            agent.json(request.query(query)).await.map_err(|error| resolved.source.explain(error, "creating"))?;
        match printer {
            Some(printer) => printer.object(&object, &resolved.target.resource),
            None => {
                let dry = if self.dry_run == "server" { " (server dry run)" } else { "" };
                line(format_args!("{} created{dry}", resolved.named(&object)))
            }
        }
    }
}
