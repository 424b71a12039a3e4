//! `husk exec` and `husk attach`.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::connection::{Agent, ApiRequest, Connection};
use super::containers;
use super::failure::Failure;
use super::follow::until;
use super::output::text;
use super::pod_choice::pod_named;
use super::process::{StreamOptions, stream_process};
use super::query::{Query, encoded};
use super::resources::{Resources, items};
use super::target::{Namespace, Target};

/// Time to wait for the exit of a container that may have kept running after the end of the input.
const EXIT_STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `husk exec`.
#[derive(Args, Debug)]
pub(crate) struct Exec {
    /// The pod: `web`, `pod/web`, or one of a workload, as in `deployment/web`
    #[arg(value_name = "POD")]
    pod: String,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    into: ExecTarget,
}

/// Arguments of `husk attach`.
#[derive(Args, Debug)]
pub(crate) struct Attach {
    /// The pod: `web`, `pod/web`, or one of a workload, as in `deployment/web`
    #[arg(value_name = "POD")]
    pod: String,
    #[command(flatten)]
    into: ExecTarget,
}

/// Flags shared by `exec` and `attach`: the container and the streams to connect.
#[derive(Args, Debug)]
struct ExecTarget {
    /// Container name (default: the one in the default-container annotation, or else the first)
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short, long)]
    tty: bool,
    /// Print only the process's output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    namespace: Namespace,
    #[command(flatten)]
    connection: Connection,
}

impl Exec {
    /// Runs the command and exits with its exit code.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.into.connection.agent();
        let name = pod_named(&agent, self.into.namespace.name(), &self.pod).await?;
        let container = self.into.container(&agent, &name).await?;
        let query = Query::default().with("container", container);
        let query = self.command.iter().fold(query, |query, arg| query.with("command", arg));
        let options = StreamOptions { stdin: self.into.stdin, tty: self.into.tty };
        stream_process(&agent, &path(self.into.namespace.name(), &name, "exec"), query, options, &Cell::default())
            .await
            .map(drop)
    }
}

impl Attach {
    /// Attaches to the container and exits with its exit code.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.into.connection.agent();
        let name = pod_named(&agent, self.into.namespace.name(), &self.pod).await?;
        let container = self.into.container(&agent, &name).await?;
        let options = StreamOptions { stdin: self.into.stdin, tty: self.into.tty };
        if !self.into.quiet {
            prompt_hint(options);
        }
        attach(&agent, self.into.namespace.name(), &name, &container, options, &Cell::default()).await
    }
}

impl ExecTarget {
    /// Returns the name of the container to use in the pod `name`. Fails if the pod has completed.
    async fn container(&self, agent: &Agent, name: &str) -> Result<String, Failure> {
        let pod = agent.json(ApiRequest::get(path(self.namespace.name(), name, ""))).await?;
        let phase = text(&pod["status"]["phase"]);
        if ["Succeeded", "Failed"].contains(&phase) {
            return Err(Failure::Other(format!(
                "cannot exec into a container in a completed pod; current phase is {phase}"
            )));
        }
        match &self.container {
            // The server checks that the container exists.
            Some(container) => Ok(container.clone()),
            None => Ok(containers::default(&pod, self.quiet)?.to_owned()),
        }
    }
}

/// Attaches to a container's main process and propagates its exit code. Sets `has_output` if any is received.
pub(crate) async fn attach(
    agent: &Agent,
    namespace: &str,
    pod: &str,
    container: &str,
    options: StreamOptions,
    has_output: &Cell<bool>,
) -> Result<(), Failure> {
    let query = Query::default().with("container", container);
    let container_id = stream_process(agent, &path(namespace, pod, "attach"), query, options, has_output)
        .await?
        .map_or(Value::Null, Value::from);
    // Like upstream, the server reports only that the stream ended. The exit code is in the pod status.
    let pods = Resources::discover(agent).await?.by_kind("v1", "Pod");
    let pods = pods.ok_or_else(|| Failure::other("the server doesn't have a resource type \"pods\""))?;
    let target = Target { resource: pods, name: Some(pod.to_owned()) };
    let end = until(agent, &target, Some(namespace), |pod| {
        let Some(pod) = pod.filter(|_| !container_id.is_null()) else { return Ok(Some(Value::Null)) };
        let status = containers::status(pod, container);
        let mut ends = [&status["state"]["terminated"], &status["lastState"]["terminated"]].into_iter();
        let end = ends.find(|end| end["containerID"] == container_id).cloned();
        // The status may no longer record that run of the container.
        Ok(end.or_else(|| (status["containerID"] != container_id).then_some(Value::Null)))
    });
    let end = if may_have_detached(agent, &path(namespace, pod, ""), container, options).await {
        let Ok(end) = tokio::time::timeout(EXIT_STATUS_TIMEOUT, end).await else {
            crate::out::err(format_args!("detached at the end of the input; container {container} is still running"));
            return Ok(());
        };
        end?
    } else {
        end.await?
    };
    if end.is_null() {
        crate::out::err(format_args!("container {container} terminated; its exit code is unknown"));
    }
    exit_result(container, &end)
}

/// Returns whether the end of the input may have ended an attachment, and left the container running.
async fn may_have_detached(agent: &Agent, pod_path: &str, container: &str, options: StreamOptions) -> bool {
    // The input of a terminal in raw mode has no end.
    if !options.stdin || (options.tty && std::io::stdin().is_terminal()) {
        return false;
    }

    let pod = agent.json(ApiRequest::get(pod_path)).await.unwrap_or_default();
    let mut all = containers::LISTS.iter().flat_map(|(list, _)| items(&pod["spec"][list]));
    !all.any(|spec| spec["name"] == container && (spec["stdin"] != true || spec["stdinOnce"] == true))
}

/// Converts a container's `terminated` state to a result. An unknown exit code counts as success.
pub(crate) fn exit_result(container: &str, end: &Value) -> Result<(), Failure> {
    match end["exitCode"].as_u64() {
        Some(0) | None => Ok(()),
        Some(code) => {
            crate::out::err(format_args!("container {container} terminated: {}", text(&end["reason"])));
            Err(Failure::Exit(u8::try_from(code).unwrap_or(1)))
        }
    }
}

/// Prints kubectl's hint about the prompt, because an idle shell is easily mistaken for a hung one.
pub(crate) fn prompt_hint(options: StreamOptions) {
    if options.stdin && options.tty {
        crate::out::err("If you don't see a command prompt, try pressing enter.");
    }
}

/// Returns the API path of a pod or of one of its subresources.
pub(crate) fn path(namespace: &str, pod: &str, subresource: &str) -> String {
    let path = format!("/api/v1/namespaces/{}/pods/{}", encoded(namespace), encoded(pod));
    if subresource.is_empty() { path } else { format!("{path}/{subresource}") }
}
