//! `husk join` and `husk leave`: change the cluster that the agent on this machine belongs to.
//!
//! Both only write to the data directory. The agent requests the certificate, because only it knows the node's name.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use husk_agent::{certified_name, default_data_dir, join_config};
use husk_cluster::{Backoff, Bootstrap, JoinCommand, JoinConfig, JoinProgress};
use tokio::time::{Instant, sleep};

use crate::agent_user::AgentUser;
use crate::out::{err, out};

/// Time for which an unknown token or an unreachable server is retried. A new token takes a moment to be published.
const DISCOVERY_RETRY: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum size of a join file on standard input.
const MAX_INPUT_BYTES: u64 = 1 << 20;

pub(crate) const HELP: &str = "\
Takes the arguments that `kubeadm token create --print-join-command` prints, and verifies the cluster with them. A running agent \
then joins at once, and any other when it starts. The node keeps its current cluster until it has a certificate for the new one.

Examples:
  husk join 10.0.0.1:6443 --token abcdef.0123456789abcdef --discovery-token-ca-cert-hash sha256:…
  husk join $(ssh control-plane kubeadm token create --print-join-command)
  husk join --file join.txt --no-wait
  husk join k3s.example.com:6443 --token K10…
  ssh controller k0s token create --role worker | husk join --file -";

/// Flags that locate the agent's files.
#[derive(Args)]
struct Location {
    /// The agent's data directory
    #[arg(long, value_name = "DIR", env = "HUSK_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// The agent's configuration file, read for husk.dataDir, husk.cluster and the proxy
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    config: Option<PathBuf>,
}

/// Arguments of `husk join`.
#[derive(Args)]
pub(crate) struct Join {
    /// Address of the API server, such as 10.0.0.1:6443; it may follow the words `kubeadm join`
    #[arg(required_unless_present = "file")]
    server: Vec<String>,
    /// Bootstrap token, or a token of k3s or RKE2
    #[arg(long)]
    token: Option<String>,
    /// Hash of the public key of the cluster's CA; may be repeated
    #[arg(long, value_name = "sha256:HEX")]
    discovery_token_ca_cert_hash: Vec<String>,
    /// Accept any CA that a holder of the token presents
    #[arg(long)]
    discovery_token_unsafe_skip_ca_verification: bool,
    /// Read a join command, a k0s token or a bootstrap kubeconfig from a file, or from standard input with -
    #[arg(long, value_name = "FILE", conflicts_with_all = ["server", "token", "discovery_token_ca_cert_hash"])]
    file: Option<PathBuf>,
    /// Only store the request, without using the network; the agent joins when it can
    #[arg(long)]
    no_wait: bool,
    /// Fail if the node belongs to a cluster with another CA
    #[arg(long)]
    keep_cluster: bool,
    /// Time to wait for the certificate
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_timeout)]
    timeout: Duration,
    #[command(flatten)]
    location: Location,
}

/// Arguments of `husk leave`.
#[derive(Args)]
pub(crate) struct Leave {
    #[command(flatten)]
    location: Location,
}

impl Location {
    fn join_config(&self) -> Result<JoinConfig> {
        let file = self.config.as_deref().map(crate::config::read).transpose()?.unwrap_or_default();
        let data_dir = self.data_dir.clone().or_else(|| file.husk.data_dir.clone()).unwrap_or_else(default_data_dir);
        let file = husk_agent::Managed::new(&data_dir, self.config.as_deref(), &file).configuration(file);

        let mut config = join_config(&file.cluster(), &data_dir);
        config.uplink = file.uplink();
        Ok(config)
    }
}

impl Join {
    /// Verifies the cluster, stores the request, and waits for a running agent to fulfil it.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let config = self.location.join_config()?;
        let bootstrap = self.bootstrap()?;
        if let Some(current) = config.credentials().filter(|current| self.keep_cluster && !bootstrap.trusts(current)) {
            bail!("the node belongs to the cluster at {}, which has another CA; it stays there", current.server);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.context("cannot start the async runtime")?.block_on(self.join(&config, &bootstrap))?;
        Ok(ExitCode::SUCCESS)
    }

    fn bootstrap(&self) -> Result<Bootstrap> {
        let words: Vec<&str> = self.server.iter().map(String::as_str).collect();
        Ok(match (&self.file, words.as_slice()) {
            (Some(path), _) if path == "-" => {
                let bytes =
                    husk_util::read_limited(std::io::stdin(), MAX_INPUT_BYTES).context("cannot read standard input")?;
                Bootstrap::parse(&bytes, Path::new("standard input"))?
            }
            (Some(path), _) => Bootstrap::read(path)?,
            (None, [token]) if husk_cluster::is_k0s_token(token) => {
                Bootstrap::parse(token.as_bytes(), Path::new("the token"))?
            }
            // The whole command is in quotes.
            (None, [command]) if self.token.is_none() && command.contains("--token") => {
                Bootstrap::parse(command.as_bytes(), Path::new("the join command"))?
            }
            (None, [server] | ["join", server] | ["kubeadm", "join", server]) => Bootstrap::Command(JoinCommand::new(
                server,
                self.token.as_deref().unwrap_or_default(),
                &self.discovery_token_ca_cert_hash,
                self.discovery_token_unsafe_skip_ca_verification,
            )?),
            // The words are not repeated, because one may be a token.
            (None, _) => bail!("expected one address of an API server; see `husk join --help`"),
        })
    }

    async fn join(&self, config: &JoinConfig, bootstrap: &Bootstrap) -> Result<()> {
        let (started, server, mut backoff) = (Instant::now(), bootstrap.server(), Backoff::default());
        while !self.no_wait
            && let Err(error) = bootstrap.resolve(&config.uplink).await
        {
            let may_pass = error.is_transient() || error.is_not_found();
            ensure!(may_pass && started.elapsed() < DISCOVERY_RETRY.min(self.timeout), error);
            sleep(backoff.next_delay()).await;
        }
        become_owner(config)?;
        config.request_join(bootstrap)?;
        if self.no_wait || !config.wake_agent() {
            let dir = config.dir.parent().unwrap_or(&config.dir).display();
            let when = if self.no_wait { "when it can reach it" } else { "when you start it" };
            out(format_args!("the agent with the data directory {dir} will join the cluster at {server} {when}"));
            return Ok(());
        }
        let mut last = String::new();
        loop {
            match config.join_progress() {
                JoinProgress::Joined => break,
                JoinProgress::Failed(message) => bail!("{message}; the agent keeps trying"),
                JoinProgress::Pending(message) if message != last && !message.is_empty() => {
                    err(&message);
                    last = message;
                }
                JoinProgress::Pending(_) => {}
            }
            ensure!(started.elapsed() < self.timeout, "the node has no certificate yet; the agent keeps trying");
            sleep(POLL_INTERVAL).await;
        }
        out(format_args!("joined the cluster at {server}; `kubectl get nodes` lists the node"));
        Ok(())
    }
}

impl Leave {
    /// Ends the membership.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let config = self.location.join_config()?;
        let name = certified_name(&config).unwrap_or_else(|| "NAME".into());
        become_owner(&config)?;
        if !config.leave()? {
            let dir = config.dir.parent().unwrap_or(&config.dir).display();
            out(format_args!("the agent with the data directory {dir} has not joined a cluster"));
            return Ok(ExitCode::SUCCESS);
        }
        let when = if config.wake_agent() { "now" } else { "when it starts" };
        out(format_args!("left the cluster; the agent stops the cluster's pods {when}"));
        let data_dir = config.dir.parent().unwrap_or(&config.dir);
        if husk_agent::Managed::remove(data_dir).context("cannot remove the cluster's settings")? {
            out(
                "removed the cluster's settings; the node's own keys apply now, and its own configuration after a restart",
            );
        }
        out(format_args!("a node cannot delete its own object: run `kubectl delete node {name}`"));
        Ok(ExitCode::SUCCESS)
    }
}

/// Makes root act as the owner of the agent's files, because the agent could not read the private files of root.
fn become_owner(config: &JoinConfig) -> Result<()> {
    let dir = config.dir.ancestors().take(2).find_map(|dir| dir.metadata().ok());
    dir.as_ref().and_then(AgentUser::owner).map_or(Ok(()), |owner| owner.assume(&config.dir))
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let parsed = serde_json::from_value::<husk_api::duration::ConfigDuration>(text.into());
    parsed.map(|span| span.0).map_err(|error| error.to_string())
}
