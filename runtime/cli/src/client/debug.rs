//! `husk debug`: adds an ephemeral container to a running pod.

use std::cell::Cell;
use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use uuid::Uuid;

use super::connection::{ApiRequest, Connection};
use super::containers;
use super::exec::{attach, exit_result, path, prompt_hint};
use super::failure::Failure;
use super::follow::until;
use super::output::line;
use super::pod_choice::pod_named;
use super::process::StreamOptions;
use super::query::Query;
use super::resources::Resources;
use super::target::{Namespace, Target};

const PATCH: &str = "application/strategic-merge-patch+json";
/// Maximum time between a container's exit, which fails an attach, and the status that reports it.
const STATUS_DELAY: Duration = Duration::from_secs(6);
/// Alphabet of Kubernetes' generated names: no vowels and no easily confused characters.
const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Arguments of `husk debug`.
#[derive(Args, Debug)]
pub(crate) struct Debug {
    /// The pod: `web`, `pod/web`, or one of a workload, as in `deployment/web`
    #[arg(value_name = "POD")]
    pod: String,
    /// The program and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Image of the debug container
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Name of the new container
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// The container to debug
    #[arg(long, value_name = "CONTAINER")]
    target: Option<String>,
    /// Environment variables
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Image pull policy: Always, IfNotPresent or Never
    #[arg(long, value_name = "POLICY")]
    image_pull_policy: Option<String>,
    /// Pass everything after -- as arguments to the image's entrypoint
    #[arg(long)]
    arguments_only: bool,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short, long)]
    tty: bool,
    /// Attach to the container (default: true with -i)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    attach: Option<bool>,
    /// Print only the container's output
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    namespace: Namespace,
    #[command(flatten)]
    connection: Connection,
}

impl Debug {
    /// Starts the debug container and attaches to it.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.connection.agent();
        let namespace = self.namespace.name();
        let name = pod_named(&agent, self.namespace.name(), &self.pod).await?;
        let pod = agent.json(ApiRequest::get(path(namespace, &name, ""))).await?;
        let container = match &self.container {
            Some(container) => container.clone(),
            None => {
                let container = format!("debugger-{}", random_suffix());
                if !self.quiet {
                    line(format_args!("Defaulting debug container name to {container}."))?;
                }
                container
            }
        };
        if containers::names(&pod).contains(&container.as_str()) {
            return Err(Failure::Other(format!("container with name {container:?} already exists in pod {name}")));
        }
        let patch = json!({"spec": {"ephemeralContainers": [self.container_spec(&container)?]}});
        let query = Query::default().with("fieldManager", "husk-debug");
        let request = ApiRequest {
            method: "PATCH",
            body: Some((PATCH, patch.to_string().into())),
            ..ApiRequest::get(path(namespace, &name, "ephemeralcontainers"))
        };
        agent.json(request.query(query)).await?;
        if !self.attach.unwrap_or(self.stdin) {
            return Ok(());
        }
        let pods = Resources::discover(&agent).await?.by_kind("v1", "Pod");
        let pods = pods.ok_or_else(|| Failure::other("the server doesn't have a resource type \"pods\""))?;
        let target = Target { resource: pods, name: Some(name.clone()) };
        // Wait until the container has started. The result is its `terminated` state if it has already exited.
        let started = until(&agent, &target, Some(namespace), |pod| {
            let Some(pod) = pod else {
                return Err(Failure::Other(format!("pod {name} was deleted before its container {container} started")));
            };
            let state = &containers::status(pod, &container)["state"];
            Ok(match (&state["running"], &state["terminated"]) {
                (Value::Object(_), _) => Some(None),
                (_, Value::Object(_)) => Some(Some(state["terminated"].clone())),
                _ => None,
            })
        });
        if let Some(ended) = started.await? {
            print_log(&agent, namespace, &name, &container).await?;
            return exit_result(&container, &ended);
        }
        let options = StreamOptions { stdin: self.stdin, tty: self.tty };
        if !self.quiet {
            prompt_hint(options);
        }
        let has_output = Cell::new(false);
        // A short command may write its output, or exit, between the status and the attach.
        match attach(&agent, namespace, &name, &container, options, &has_output).await {
            result @ (Ok(()) | Err(Failure::Exit(_))) if !has_output.get() => {
                print_log(&agent, namespace, &name, &container).await.and(result)
            }
            Err(Failure::Server(status)) if status.code != 403 => {
                let ended = until(&agent, &target, Some(namespace), |pod| {
                    let state = pod.map(|pod| &containers::status(pod, &container)["state"]["terminated"]);
                    Ok(state.filter(|state| state.is_object()).cloned())
                });
                let Ok(Ok(ended)) = tokio::time::timeout(STATUS_DELAY, ended).await else {
                    return Err(Failure::Server(status));
                };
                print_log(&agent, namespace, &name, &container).await?;
                exit_result(&container, &ended)
            }
            result => result,
        }
    }

    /// Returns the spec of the ephemeral container.
    fn container_spec(&self, name: &str) -> Result<Value, Failure> {
        let mut container = json!({
            "name": name,
            "image": self.image,
            "terminationMessagePolicy": "File",
            "stdin": self.stdin,
            "tty": self.tty,
        });

        // The end of piped input would otherwise detach the client before the command's output and exit code.
        if self.stdin && self.attach != Some(false) && !std::io::stdin().is_terminal() {
            container["stdinOnce"] = true.into();
        }

        let field = if self.arguments_only { "args" } else { "command" };
        if !self.command.is_empty() {
            container[field] = json!(self.command);
        }
        if let Some(policy) = &self.image_pull_policy {
            container["imagePullPolicy"] = json!(policy);
        }
        if let Some(target) = &self.target {
            container["targetContainerName"] = json!(target);
        }
        let pair = |pair: &String| match pair.split_once('=') {
            Some((name, value)) => Ok(json!({"name": name, "value": value})),
            None => Err(Failure::Other(format!("invalid env {pair:?}: expected NAME=VALUE"))),
        };
        let env: Vec<Value> = self.env.iter().map(pair).collect::<Result<_, _>>()?;
        if !env.is_empty() {
            container["env"] = env.into();
        }
        Ok(container)
    }
}

/// Prints the log of a container whose output was not received by attaching to it.
async fn print_log(
    agent: &super::connection::Agent,
    namespace: &str,
    pod: &str,
    container: &str,
) -> Result<(), Failure> {
    let query = Query::default().with("container", container);
    let request = ApiRequest::get(path(namespace, pod, "log")).query(query).accept("*/*");
    let mut lines = super::stream::Lines::open(agent, request).await?;
    while let Some(line) = lines.next().await? {
        super::output::bytes(&line)?;
    }
    Ok(())
}

fn random_suffix() -> String {
    Uuid::new_v4()
        .into_bytes()
        .iter()
        .take(5)
        .map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]))
        .collect()
}
