//! `husk version`: the versions of the client and of the agent, in the format of `kubectl version`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use husk_engine::ENGINE_VERSION;
use serde_json::{Value, json};

use super::connection::{ApiRequest, Connection};
use super::failure::Failure;
use crate::out::{err, out, printable};

/// Timeout for the agent's response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Text that follows the options in `--help`.
pub(super) const HELP: &str = "\
The server version is the Kubernetes API version that the agent serves, followed by the agent's own version. If no agent
listens on the default socket, only the client version is printed and the exit code is 0. `Commit` and `Engine` describe
this binary; with --client they appear only in JSON and YAML.

Examples:
  husk version
  husk version --client -o json | jq -r .clientVersion.gitVersion";

/// Arguments of `husk version`.
#[derive(Args, Debug)]
pub(crate) struct Version {
    /// Print only the client version and do not contact the agent
    #[arg(long)]
    client: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Json,
    Yaml,
}

impl Version {
    /// Prints the versions. The client version is printed even if the request to the agent fails.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let mut versions = json!({ "clientVersion": client_version() });
        let server = if self.client { Ok(None) } else { self.server_version().await.map(Some) };
        if let Ok(Some(server)) = &server {
            versions["serverVersion"] = server.clone();
        }
        out(self.render(&versions)?.trim_end());
        match server {
            Err(Failure::NoAgent { socket, error }) if socket == husk_agent::default_socket() => {
                err(format_args!("no server version: cannot connect to an agent at {}: {error}", socket.display()));
                Ok(())
            }
            other => other.map(drop),
        }
    }

    async fn server_version(&self) -> Result<Value, Failure> {
        let agent = self.connection.agent();
        tokio::time::timeout(TIMEOUT, agent.json(ApiRequest::get("/version"))).await.map_err(|_| {
            Failure::other(format_args!("the agent did not respond within {TIMEOUT:?}; use --client to skip it"))
        })?
    }

    fn render(&self, versions: &Value) -> Result<String, Failure> {
        match self.output {
            Some(Format::Json) => serde_json::to_string_pretty(versions).map_err(Failure::other),
            Some(Format::Yaml) => serde_saphyr::to_string(versions).map_err(Failure::other),
            None => {
                let line = |(label, key): (&str, &str)| {
                    Some(format!("{label} Version: {}\n", printable(versions[key]["gitVersion"].as_str()?)))
                };
                let mut text: String =
                    [("Client", "clientVersion"), ("Server", "serverVersion")].into_iter().filter_map(line).collect();

                // Scripts read the one line of `--client`, and otherwise select a line by its position or its label.
                if !self.client {
                    let commit = husk_revision::commit().unwrap_or("unknown");
                    text += &format!("Commit: {commit}\nEngine: {ENGINE_VERSION}\n");
                }
                Ok(text)
            }
        }
    }
}

/// Returns this binary's version with the field names of Kubernetes' `version.Info`, and `engineVersion`.
fn client_version() -> Value {
    let os = if cfg!(target_os = "macos") { "darwin" } else { std::env::consts::OS };
    let mut version = json!({
        "major": env!("CARGO_PKG_VERSION_MAJOR"),
        "minor": env!("CARGO_PKG_VERSION_MINOR"),
        "gitVersion": concat!("v", env!("CARGO_PKG_VERSION")),
        "compiler": "rustc",
        "platform": format!("{os}/{}", std::env::consts::ARCH),
        "engineVersion": ENGINE_VERSION,
    });

    if let Some(commit) = husk_revision::commit() {
        let (hash, state) = commit.strip_suffix("-dirty").map_or((commit, "clean"), |hash| (hash, "dirty"));
        version["gitCommit"] = hash.into();
        version["gitTreeState"] = state.into();
    }
    version
}
