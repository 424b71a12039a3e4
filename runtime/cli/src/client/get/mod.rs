//! `husk get`: objects as a table, YAML, JSON or names.

mod rows;

use std::collections::BTreeSet;

use clap::Args;
use serde_json::Value;

use self::rows::Rows;
use crate::client::connection::{Agent, ApiRequest, Connection};
use crate::client::failure::Failure;
use crate::client::output::{OutputFormat, Printer, line, text};
use crate::client::query::Query;
use crate::client::resource_args::{ResourceArgs, ScopedTarget};
use crate::client::resources::{Resource, Resources, items};
use crate::client::stream::Watch;
use crate::client::target::Target;
use crate::out::err;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// Maximum number of objects per list response.
const PAGE_SIZE: usize = 500;

/// Arguments of `husk get`.
#[derive(Args, Debug)]
pub(crate) struct Get {
    #[command(flatten)]
    choice: ResourceArgs,
    /// Output format: json, yaml, name, wide, jsonpath=TEMPLATE, custom-columns=HEADING:PATH,…
    #[arg(short, long, value_name = "FORMAT", value_parser = OutputFormat::parse, default_value = "", hide_default_value = true)]
    output: OutputFormat,
    /// After listing, watch for changes
    #[arg(short, long)]
    watch: bool,
    /// Watch for changes without listing first
    #[arg(long)]
    watch_only: bool,
    /// Show the type of each watch event: ADDED, MODIFIED or DELETED
    #[arg(long)]
    output_watch_events: bool,
    /// Show all labels in an extra column
    #[arg(long)]
    show_labels: bool,
    /// Show each of these labels in its own column
    #[arg(short = 'L', long, value_name = "LABELS", value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Prefix each name with its resource type
    #[arg(long)]
    show_kind: bool,
    /// Omit the table header
    #[arg(long)]
    no_headers: bool,
    /// Treat "not found" as success
    #[arg(long)]
    ignore_not_found: bool,
    /// Keep `metadata.managedFields` in YAML and JSON output
    #[arg(long)]
    show_managed_fields: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Get {
    /// Prints the objects.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.connection.agent();
        let resources = Resources::discover(&agent).await?;
        let targets = self.choice.targets(&resources)?;
        if !self.choice.selectors.is_empty() && targets.iter().any(|(target, _)| target.name.is_some()) {
            return Err(Failure::other("name cannot be provided when a selector is specified"));
        }
        if self.watch || self.watch_only {
            return self.watch(&agent, &targets).await;
        }
        match &self.output {
            OutputFormat::Table { is_wide } => self.print_tables(&agent, &targets, *is_wide).await,
            _ => self.print_objects(&agent, targets).await,
        }
    }

    fn printer(&self) -> Printer {
        Printer::new(self.output.clone()).keep_managed_fields(self.show_managed_fields).no_headers(self.no_headers)
    }

    fn request<'a>(&self, target: &Target, namespace: &Option<String>, query: Query) -> ApiRequest<'a> {
        ApiRequest::get(target.path(namespace.as_deref())).query(query)
    }

    /// Defers a not-found error so that it is reported at the end, or drops it with `--ignore-not-found`. Any other
    /// error is fatal.
    fn defer_not_found(&self, error: Failure) -> Result<Option<Failure>, Failure> {
        match error {
            error if !error.is_not_found() => Err(error),
            _ if self.ignore_not_found => Ok(None),
            error => Ok(Some(error)),
        }
    }

    async fn print_objects(&self, agent: &Agent, targets: Vec<ScopedTarget>) -> Result<(), Failure> {
        let mut found = Vec::new();
        let mut missing = Vec::new();
        for (target, namespace) in &targets {
            let resource = target.resource.as_ref();
            if target.name.is_some() {
                match agent.json(self.request(target, namespace, Query::default())).await {
                    Ok(object) => found.push((object, resource)),
                    Err(error) => missing.extend(self.defer_not_found(error)?),
                }
                continue;
            }
            for page in self.pages(agent, target, namespace, "application/json").await? {
                found.extend(items(&page["items"]).iter().map(|object| (object.clone(), resource)));
            }
        }
        let mut printer = self.printer();
        let is_one = targets.len() == 1 && targets[0].0.name.is_some();
        match found.as_slice() {
            [(object, resource)] if is_one => printer.object(object, resource)?,
            [] if is_one || !missing.is_empty() => {}
            _ => printer.list(found)?,
        }
        report_missing(missing)
    }

    /// Fetches all pages of a list.
    async fn pages(
        &self,
        agent: &Agent,
        target: &Target,
        namespace: &Option<String>,
        accept: &str,
    ) -> Result<Vec<Value>, Failure> {
        let mut pages: Vec<Value> = Vec::new();
        loop {
            let next = pages.last().map(|page| text(&page["metadata"]["continue"])).filter(|next| !next.is_empty());
            let query = match next {
                Some(next) => self.choice.selectors.query().with("limit", PAGE_SIZE).with("continue", next),
                None if pages.is_empty() => self.choice.selectors.query().with("limit", PAGE_SIZE),
                None => return Ok(pages),
            };
            pages.push(agent.json(self.request(target, namespace, query).accept(accept)).await?);
        }
    }

    async fn print_tables(&self, agent: &Agent, targets: &[ScopedTarget], is_wide: bool) -> Result<(), Failure> {
        let kinds: BTreeSet<String> = targets.iter().map(|(target, _)| target.resource.qualified()).collect();
        let shows_kind = self.show_kind || kinds.len() > 1;
        let mut missing = Vec::new();
        // Objects of one resource share a table.
        let mut tables: Vec<(&Resource, Rows)> = Vec::new();
        for (target, namespace) in targets {
            let pages = match &target.name {
                Some(_) => agent
                    .json(self.request(target, namespace, Query::default()).accept(TABLE))
                    .await
                    .map(|page| vec![page]),
                None => self.pages(agent, target, namespace, TABLE).await,
            };
            let pages = match pages {
                Ok(pages) => pages,
                Err(error) => {
                    missing.extend(self.defer_not_found(error)?);
                    continue;
                }
            };
            let resource = target.resource.as_ref();
            let is_same = tables.last().is_some_and(|(last, _)| *last == resource);
            if !is_same {
                tables.push((resource, Rows::new(self, resource, is_wide, shows_kind)));
            }
            if let Some((_, rows)) = tables.last_mut() {
                pages.iter().for_each(|page| rows.add(page));
            }
        }
        tables.retain(|(_, rows)| !rows.is_empty());
        if tables.is_empty() && missing.is_empty() && !self.ignore_not_found {
            err(self.choice.no_resources_message(targets.iter().any(|(target, _)| target.resource.is_namespaced)));
        }
        for (index, (_, mut rows)) in tables.into_iter().enumerate() {
            if index > 0 {
                line("")?;
            }
            rows.write()?;
        }
        report_missing(missing)
    }

    async fn watch(&self, agent: &Agent, targets: &[ScopedTarget]) -> Result<(), Failure> {
        let [(target, namespace)] = targets else {
            return Err(Failure::Other(format!(
                "watch is only supported on individual resources and resource collections - {} resources were found",
                targets.len()
            )));
        };
        let accept = if matches!(self.output, OutputFormat::Table { .. }) { TABLE } else { "application/json" };
        let mut output = WatchOutput::new(self, &target.resource);
        // Only collections can be watched, so a single object is selected by name.
        let selectors = match &target.name {
            Some(name) => Query::default().with("fieldSelector", format!("metadata.name={name}")),
            None => self.choice.selectors.query(),
        };
        let first = match &target.name {
            Some(_) => vec![agent.json(self.request(target, namespace, Query::default()).accept(accept)).await?],
            None => self.pages(agent, target, namespace, accept).await?,
        };
        let revision = first.last().map(|page| text(&page["metadata"]["resourceVersion"]).to_owned());
        if !self.watch_only {
            for page in &first {
                output.print_initial(page, target.name.is_some())?;
            }
        }
        let collection = Target { name: None, ..target.clone() };
        let query = selectors.maybe("resourceVersion", revision);
        let mut watch = Watch::start(agent, self.request(&collection, namespace, query).accept(accept)).await?;
        while let Some((event_type, object)) = watch.next().await? {
            output.print_event(event_type.as_str(), &object)?;
        }
        Ok(())
    }
}

/// Prints the deferred not-found errors, and fails if there are any.
fn report_missing(missing: Vec<Failure>) -> Result<(), Failure> {
    missing.iter().for_each(Failure::report);
    if missing.is_empty() { Ok(()) } else { Err(Failure::Reported) }
}

/// Output state of a watch.
enum WatchOutput<'a> {
    Rows(Rows<'a>),
    Objects { printer: Printer, resource: &'a Resource, with_events: bool },
}

impl<'a> WatchOutput<'a> {
    fn new(get: &'a Get, resource: &'a Resource) -> Self {
        match &get.output {
            OutputFormat::Table { is_wide } => Self::Rows(Rows::new(get, resource, *is_wide, get.show_kind)),
            _ => Self::Objects { printer: get.printer(), resource, with_events: get.output_watch_events },
        }
    }

    /// Prints the initial list.
    fn print_initial(&mut self, page: &Value, is_one: bool) -> Result<(), Failure> {
        match self {
            Self::Rows(rows) => {
                rows.event_type = "ADDED";
                rows.add(page);
                if rows.is_empty() { Ok(()) } else { rows.write() }
            }
            Self::Objects { .. } if is_one => self.print_event("ADDED", page),
            Self::Objects { .. } => {
                items(&page["items"]).iter().try_for_each(|object| self.print_event("ADDED", object))
            }
        }
    }

    fn print_event(&mut self, event_type: &'static str, object: &Value) -> Result<(), Failure> {
        match self {
            _ if event_type == "BOOKMARK" => Ok(()),
            Self::Rows(rows) => {
                rows.event_type = event_type;
                rows.add(object);
                rows.write()
            }
            Self::Objects { printer, resource, with_events } => {
                if *with_events {
                    return printer.event(event_type, object, resource);
                }
                printer.object(object, resource)
            }
        }
    }
}
