//! `husk events`: lists and watches events.

use clap::Args;
use jiff::Timestamp;
use serde_json::Value;

use super::connection::{Agent, ApiRequest, Connection};
use super::event_time::{interval, sort_key};
use super::failure::Failure;
use super::output::{OutputFormat, Printer, text};
use super::query::{Query, encoded};
use super::resources::{Resources, items};
use super::stream::{Watch, WatchEventType};
use super::table::{Columns, cell};
use super::target::{Namespace, targets};
use crate::out::err;

/// Arguments of `husk events`.
#[derive(Args, Debug)]
pub(crate) struct Events {
    /// Show only the events of one object, such as pod/web
    #[arg(long = "for", value_name = "TYPE/NAME")]
    about: Option<String>,
    /// Keep watching for new events
    #[arg(short, long)]
    watch: bool,
    /// Show only events of these types: Normal, Warning
    #[arg(long, value_name = "TYPES", value_delimiter = ',')]
    types: Vec<String>,
    /// Output format: json, yaml, name
    #[arg(short, long, value_name = "FORMAT", value_parser = OutputFormat::parse, default_value = "", hide_default_value = true)]
    output: OutputFormat,
    /// Omit the table header
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    namespace: Namespace,
    /// Show events in all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Events {
    /// Prints the events.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        if let Some(invalid) = self.types.iter().find(|kind| !["normal", "warning"].contains(&&*kind.to_lowercase())) {
            return Err(Failure::Other(format!("valid --types are Normal or Warning, not {invalid:?}")));
        }
        let agent = self.connection.agent();
        let resources = Resources::discover(&agent).await?;
        let path = match self.all_namespaces {
            true => "/api/v1/events".to_owned(),
            false => format!("/api/v1/namespaces/{}/events", encoded(self.namespace.name())),
        };
        let selector = self.selector(&resources)?;
        let query = || Query::default().maybe("fieldSelector", selector.as_ref());
        let list = agent.json(ApiRequest::get(&path).query(query())).await?;
        let mut events: Vec<Value> =
            items(&list["items"]).iter().filter(|event| self.matches_types(event)).cloned().collect();
        events.sort_by_key(sort_key);
        let version = list["metadata"]["resourceVersion"].clone();
        let OutputFormat::Table { .. } = self.output else {
            return self
                .print_objects(
                    &agent,
                    &resources,
                    events,
                    ApiRequest::get(&path).query(query().with("resourceVersion", text(&version))),
                )
                .await;
        };
        let mut columns = Columns::default();
        let mut rows = Vec::new();
        if events.is_empty() && !self.watch {
            err(match self.all_namespaces {
                true => "No events found.".to_owned(),
                false => format!("No events found in {} namespace.", self.namespace.name()),
            });
            return Ok(());
        }
        if !self.no_headers {
            let header = ["NAMESPACE", "LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"];
            rows.push(header[usize::from(!self.all_namespaces)..].iter().map(|cell| (*cell).to_owned()).collect());
        }
        rows.extend(events.iter().map(|event| self.row(event)));
        columns.write(&rows)?;
        if !self.watch {
            return Ok(());
        }
        let request = ApiRequest::get(&path).query(query().with("resourceVersion", text(&version)));
        let mut watch = Watch::start(&agent, request).await?;
        while let Some((event_type, event)) = watch.next().await? {
            if matches!(event_type, WatchEventType::Added | WatchEventType::Modified) && self.matches_types(&event) {
                columns.write(&[self.row(&event)])?;
            }
        }
        Ok(())
    }

    /// Prints the events in a format other than the table. With `--watch`, continues by watching `request`.
    async fn print_objects(
        &self,
        agent: &Agent,
        resources: &Resources,
        events: Vec<Value>,
        request: ApiRequest<'_>,
    ) -> Result<(), Failure> {
        let Some(resource) = resources.by_kind("v1", "Event") else {
            return Err(Failure::other("the server doesn't have a resource type \"events\""));
        };
        let mut printer = Printer::new(self.output.clone());
        if !self.watch {
            return printer.list(events.into_iter().map(|event| (event, resource.as_ref())).collect());
        }
        events.iter().try_for_each(|event| printer.object(event, &resource))?;
        let mut watch = Watch::start(agent, request).await?;
        while let Some((event_type, event)) = watch.next().await? {
            if matches!(event_type, WatchEventType::Added | WatchEventType::Modified) && self.matches_types(&event) {
                printer.object(&event, &resource)?;
            }
        }
        Ok(())
    }

    fn selector(&self, resources: &Resources) -> Result<Option<String>, Failure> {
        let Some(about) = &self.about else { return Ok(None) };
        if !about.contains('/') {
            return Err(Failure::other("--for must be in resource/name form"));
        }
        let target = targets(resources, std::slice::from_ref(about))?.remove(0);
        Ok(Some(format!(
            "involvedObject.kind={},involvedObject.apiVersion={},involvedObject.name={}",
            target.resource.kind,
            target.resource.api_version(),
            target.name.unwrap_or_default()
        )))
    }

    fn matches_types(&self, event: &Value) -> bool {
        self.types.is_empty() || self.types.iter().any(|kind| kind.eq_ignore_ascii_case(text(&event["type"])))
    }

    fn row(&self, event: &Value) -> Vec<String> {
        let object = &event["involvedObject"];
        let mut row = Vec::new();
        if self.all_namespaces {
            row.push(cell(text(&event["metadata"]["namespace"])));
        }
        row.push(interval(event, Timestamp::now()));
        row.extend([cell(text(&event["type"])), cell(text(&event["reason"]))]);
        row.push(cell(&format!("{}/{}", text(&object["kind"]), text(&object["name"]))));
        row.push(cell(text(&event["message"]).trim()));
        row
    }
}
