//! `husk logs`: prints container logs.

use clap::Args;
use http_body_util::BodyExt;
use serde_json::Value;
use tokio::task::JoinSet;

use super::connection::{Agent, ApiRequest, Connection};
use super::containers;
use super::duration::DurationArg;
use super::exec::path;
use super::failure::Failure;
use super::output::{self, name_of};
use super::pod_choice::pod_named;
use super::query::Query;
use super::resources::items;
use super::stream::Lines;
use super::target::{Namespace, Selectors};

/// Default of `--tail` when pods are chosen by a selector.
const SELECTOR_TAIL: i64 = 10;
/// Value of `--tail` that shows all lines.
const ALL: i64 = -1;

/// Arguments of `husk logs`.
#[derive(Args, Debug)]
pub(crate) struct Logs {
    /// The pod: `web`, `pod/web`, or one of a workload, as in `deployment/web`
    #[arg(value_name = "POD", required_unless_present = "selector")]
    pod: Option<String>,
    /// The container
    #[arg(value_name = "CONTAINER", conflicts_with = "container")]
    of: Option<String>,
    /// Container name (default: the one in the default-container annotation, or else the first)
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Show the logs of all containers in the pod
    #[arg(long, conflicts_with_all = ["container", "of"])]
    all_containers: bool,
    /// Stream new output as it is written
    #[arg(short, long)]
    follow: bool,
    /// Show the log of the container's previous run
    #[arg(short, long)]
    previous: bool,
    /// Show only this many of the most recent lines; -1 shows all
    #[arg(long, value_name = "LINES", allow_negative_numbers = true)]
    tail: Option<i64>,
    /// Show only lines newer than this duration, such as 5m
    #[arg(long, value_name = "TIME", conflicts_with = "since_time")]
    since: Option<DurationArg>,
    /// Show only lines written after this time, such as 2026-11-30T06:00:00Z
    #[arg(long, value_name = "TIME")]
    since_time: Option<String>,
    /// Prefix each line with its timestamp
    #[arg(long)]
    timestamps: bool,
    /// Maximum number of bytes to show
    #[arg(long, value_name = "BYTES")]
    limit_bytes: Option<u64>,
    /// Prefix each line with its pod and container
    #[arg(long)]
    prefix: bool,
    /// Maximum number of logs to follow concurrently
    #[arg(long, value_name = "COUNT", default_value_t = 5)]
    max_log_requests: usize,
    /// Continue with the other logs if one cannot be read
    #[arg(long)]
    ignore_errors: bool,
    #[command(flatten)]
    namespace: Namespace,
    #[command(flatten)]
    selectors: Selectors,
    #[command(flatten)]
    connection: Connection,
}

/// Identifies the log of one container.
struct Log {
    pod: String,
    container: String,
}

impl Logs {
    /// Prints the logs.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.connection.agent();
        let namespace = self.namespace.name();
        let pods = match &self.pod {
            Some(arg) => {
                let name = pod_named(&agent, namespace, arg).await?;
                let pod = agent.find(ApiRequest::get(path(namespace, &name, ""))).await?;
                vec![pod.ok_or_else(|| {
                    Failure::Other(format!(
                        "error from server (NotFound): pods {name:?} not found in namespace {namespace:?}"
                    ))
                })?]
            }
            None => {
                let request = ApiRequest::get(format!("/api/v1/namespaces/{}/pods", super::query::encoded(namespace)));
                let list = agent.json(request.query(self.selectors.query())).await?;
                items(&list["items"]).to_vec()
            }
        };
        if pods.is_empty() {
            crate::out::err(format_args!("No resources found in {namespace} namespace."));
        }
        let mut logs = Vec::new();
        for pod in &pods {
            logs.extend(self.logs_for_pod(pod)?);
        }
        if !self.follow {
            for log in &logs {
                match self.print_log(&agent, log).await {
                    Err(Failure::Server(status)) if self.ignore_errors => {
                        output::line(format_args!("error: {}", status.message))?;
                    }
                    result => result?,
                }
            }
            return Ok(());
        }
        if logs.len() > self.max_log_requests {
            return Err(Failure::Other(format!(
                "you are attempting to follow {} log streams, but maximum allowed concurrency is {}, use --max-log-requests to increase the limit",
                logs.len(),
                self.max_log_requests
            )));
        }
        let this = std::sync::Arc::new(self);
        let mut following = JoinSet::new();
        for log in logs {
            let (this, agent) = (this.clone(), agent.clone());
            following.spawn(async move { this.print_log(&agent, &log).await });
        }
        while let Some(ended) = following.join_next().await {
            let ended = ended.map_err(Failure::other)?;
            match ended {
                Err(Failure::Server(status)) if this.ignore_errors => {
                    output::line(format_args!("error: {}", status.message))?;
                }
                result => result?,
            }
        }
        Ok(())
    }

    fn logs_for_pod(&self, pod: &Value) -> Result<Vec<Log>, Failure> {
        let name = name_of(pod);
        let log = |container: &str| Log { pod: name.to_owned(), container: container.to_owned() };
        if self.all_containers {
            return Ok(containers::names(pod).into_iter().map(log).collect());
        }
        let named = self.container.as_deref().or(self.of.as_deref());
        match named {
            Some(named) if containers::names(pod).contains(&named) => Ok(vec![log(named)]),
            Some(named) => Err(Failure::Other(format!("container {named} is not valid for pod {name}"))),
            None => Ok(vec![log(containers::default(pod, false)?)]),
        }
    }

    async fn print_log(&self, agent: &Agent, log: &Log) -> Result<(), Failure> {
        let has_selector = self.selectors.selector.is_some();
        let tail = self.tail.unwrap_or(if has_selector { SELECTOR_TAIL } else { ALL });
        let query = Query::default()
            .with("container", &log.container)
            .flag("follow", self.follow)
            .flag("previous", self.previous)
            .flag("timestamps", self.timestamps)
            .maybe("tailLines", (tail != ALL).then_some(tail))
            .maybe("sinceSeconds", self.since.map(DurationArg::seconds))
            .maybe("sinceTime", self.since_time.as_deref())
            .maybe("limitBytes", self.limit_bytes);
        let request = ApiRequest::get(path(self.namespace.name(), &log.pod, "log")).query(query).accept("*/*");
        if self.prefix || (self.follow && has_selector) || self.all_containers {
            let mut lines = Lines::open(agent, request).await?;
            // Copy whole lines, so that output from several logs is not interleaved within a line.
            while let Some(line) = lines.next().await? {
                let prefix = if self.prefix { format!("[pod/{}/{}] ", log.pod, log.container) } else { String::new() };
                let end: &[u8] = if line.ends_with(b"\n") { b"" } else { b"\n" };
                output::bytes(&[prefix.as_bytes(), &line, end].concat())?;
            }
            return Ok(());
        }
        let mut body = agent.open(request).await?.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| Failure::Other(format!("the agent closed the connection: {error}")))?;
            if let Ok(data) = frame.into_data() {
                output::bytes(&data)?;
            }
        }
        Ok(())
    }
}
