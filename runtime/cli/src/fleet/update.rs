//! `husk fleet update`: a rollout of a system update.

use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use clap::Args;
use husk_api::system_update::{ALLOW_DOWNGRADE, STAGE_ONLY, STATUS, URL};
use husk_cluster::Client;
use husk_update::{Phase, Status, Version};
use serde_json::{Value, json};

use super::node::Node;
use super::rollout::{Change, Rollout, State};

/// The annotation with the digest of the status that a node had when it was asked. A status does not name its request,
/// so this tells the outcome of an earlier one from that of the new one.
const BASELINE: &str = "husk.dev/update-baseline";

/// Arguments of `husk fleet update`.
#[derive(Args)]
pub(super) struct Update {
    /// The version that the update installs
    #[arg(long, value_parser = parse_version)]
    version: Version,
    /// URL of the update file; {board} stands for the name of each node's board
    #[arg(long)]
    url: String,
    /// URL of a delta to try first; {from} stands for the version that the node runs
    #[arg(long, value_name = "URL")]
    delta_url: Option<String>,
    /// Also change nodes that run a later version
    #[arg(long)]
    allow_downgrade: bool,
    #[command(flatten)]
    rollout: Rollout,
}

impl Update {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        for (flag, url) in [("--url", Some(&self.url)), ("--delta-url", self.delta_url.as_ref())] {
            let Some(url) = url else { continue };
            ensure!(
                url.starts_with("https://") || url.starts_with("http://"),
                "{flag}: expected an http:// or https:// URL"
            );

            ensure!(!url.contains('#'), "{flag}: remove the fragment after #");

            let plain = url.replace("{board}", "").replace("{from}", "");
            ensure!(
                !plain.contains(['{', '}']),
                "{flag}: only {{board}} and {{from}} can be replaced; percent-encode other braces"
            );
        }
        self.rollout.run(client, &self).await
    }

    /// Returns the start of the URL's fragment, which marks a request as one of this rollout. No server sees it.
    fn marker(&self) -> String {
        format!("#rollout-{}-", short_digest(&format!("{} {}", self.version, self.url)))
    }

    /// Returns the URL that this rollout has given to the node.
    fn asked_url<'a>(&self, node: &'a Node) -> Option<&'a str> {
        let (url, _) = node.annotation(URL)?.split_once(&self.marker())?;
        (node.annotation(STAGE_ONLY) != Some("true")).then_some(url)
    }

    fn is_asked_for_delta(&self, node: &Node, system: &Status) -> bool {
        self.delta_url.as_ref().is_some_and(|delta| self.asked_url(node) == Some(&expand(delta, system)))
    }

    fn ask(&self, node: &Node, url: &str) -> Value {
        // A node acts on each URL once, so the time makes a second attempt possible.
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        json!({
            URL: node.system().map(|system| format!("{}{}{time}", expand(url, &system), self.marker())),
            STAGE_ONLY: null,
            ALLOW_DOWNGRADE: self.allow_downgrade.then_some("true"),
            BASELINE: fingerprint(node),
        })
    }
}

impl Change for Update {
    fn state(&self, node: &Node) -> Result<State, String> {
        let system = node.system().ok_or("it is not a board with A/B slots")?;
        let is_asked = self.asked_url(node).is_some();
        let is_delta = self.is_asked_for_delta(node, &system);
        let is_unchanged = node.annotation(BASELINE) == Some(&fingerprint(node));
        let step = system.phase.to_string().to_lowercase();
        let cause = || system.message.clone().unwrap_or_else(|| step.clone());

        Ok(match system.phase {
            Phase::Trial | Phase::Switching if is_asked || node.is_online() => State::Changing(step),
            // It may have died in another rollout.
            Phase::Trial | Phase::Switching => State::Pending,
            _ if system.version == self.version && is_asked => State::Done,
            _ if system.version == self.version => State::Current,
            _ if system.version > self.version && !self.allow_downgrade => {
                return Err(format!("it runs the later version {}; --allow-downgrade includes it", system.version));
            }
            _ if !is_asked => State::Pending,
            // A new failure can read like the old one, so the time for retries decides about it.
            _ if is_unchanged && system.phase != Phase::Failed => State::Requested("requested".into()),
            Phase::Staging | Phase::Staged => State::Changing(step),
            Phase::Failed if is_delta => {
                State::Requested(format!("taking the full update, because the delta has failed: {}", cause()))
            }
            Phase::Failed => State::Failed(cause()),
            Phase::RolledBack => State::Failed(format!("rolled back: {}", cause())),
            Phase::Committed => {
                State::Failed(format!("the file has installed version {}; check --url and --version", system.version))
            }
            _ => State::Requested(step),
        })
    }

    fn request(&self, node: &Node) -> Value {
        // Nobody may be there to replace a failed delta for an offline node, and an earlier failure would look like one.
        let may_try_delta = node.is_online() && !self.is_retrying(node);
        self.ask(node, self.delta_url.as_ref().filter(|_| may_try_delta).unwrap_or(&self.url))
    }

    fn withdrawal(&self) -> Value {
        json!({URL: null, ALLOW_DOWNGRADE: null, BASELINE: null})
    }

    fn follow_up(&self, node: &Node) -> Option<Value> {
        let system = node.system()?;
        let baseline = node.annotation(BASELINE);

        match system.phase {
            // An earlier request would take the node away from this version.
            _ if self.state(node) == Ok(State::Current) && node.annotation(URL).is_some() => Some(self.withdrawal()),
            Phase::Failed if self.is_asked_for_delta(node, &system) => Some(self.ask(node, &self.url)),
            // The node has reacted, so the same status would now be a new outcome.
            _ => baseline.filter(|old| *old != fingerprint(node)).map(|_| json!({BASELINE: null})),
        }
    }

    fn is_retrying(&self, node: &Node) -> bool {
        node.system().is_some_and(|system| system.phase == Phase::Failed)
    }
}

fn parse_version(text: &str) -> Result<Version, String> {
    text.parse().map_err(|error| format!("{error}; write it like 1.4.0"))
}

fn expand(url: &str, system: &Status) -> String {
    let from = husk_cluster::encode(&system.version.to_string());
    url.replace("{board}", &husk_cluster::encode(&system.board)).replace("{from}", &from)
}

fn fingerprint(node: &Node) -> String {
    short_digest(node.annotation(STATUS).unwrap_or_default())
}

fn short_digest(text: &str) -> String {
    husk_images::Digest::of(text.as_bytes()).hex()[..16].to_owned()
}
