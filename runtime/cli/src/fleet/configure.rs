//! `husk fleet configure`: a rollout of a signed settings document.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use husk_agent::{settings_annotations, settings_fields, settings_secret};
use husk_api::replica::{SETTINGS, SETTINGS_ATTEMPT, SETTINGS_NAMESPACE};
use husk_cluster::Client;
use husk_images::bundle::{Document, MAX_DOCUMENT_BYTES};
use serde_json::{Value, json};

use super::node::Node;
use super::readers::Readers;
use super::report::SettingsPhase;
use super::rollout::{Change, Preparation, Rollout, State};
use crate::out::printable;

/// Arguments of `husk fleet configure`.
#[derive(Args)]
pub(super) struct Configure {
    /// A document from `husk fleet sign`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Accept a document that omits settings of a node's current one; the node's own values then apply
    #[arg(long)]
    remove_settings: bool,
    #[command(flatten)]
    rollout: Rollout,
}

/// A document in the cluster.
struct Published {
    /// Name of its Secret.
    source: String,
    document: Document,
    /// The nodes that may read the Secret, unless it is in a node's own API.
    readers: Option<Readers>,
}

impl Configure {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let path = self.file.display();
        let bytes =
            husk_util::read_file_limited(&self.file, MAX_DOCUMENT_BYTES as u64).with_context(|| path.to_string())?;
        let file = husk_api::decode_text(&bytes).map_err(|error| anyhow::anyhow!("{path}: the file {error}"))?;
        let document = Document::peek(file.as_bytes()).with_context(|| path.to_string())?;

        let (source, secret) = settings_secret(document.version, &serde_json::from_str(&file)?);
        let mut published = Published { source, document, readers: None };
        if !self.remove_settings {
            published.check_omissions(&self.rollout.nodes(client).await?)?;
        }

        // A cluster gets the namespace from `husk manifests`.
        if Node::standalone(client, "").await.context("cannot list the nodes")?.is_some() {
            let created = client.create("/api/v1/namespaces", &json!({"metadata": {"name": SETTINGS_NAMESPACE}})).await;
            if let Some(error) = created.err().filter(|error| !error.is_conflict()) {
                return Err(error).context("cannot store the document on the node");
            }
        } else {
            published.readers = Some(Readers::create(client, &published.source).await?);
        }

        match client.create(&format!("/api/v1/namespaces/{SETTINGS_NAMESPACE}/secrets"), &secret).await {
            Err(error) if !error.is_conflict() => {
                return Err(error).context("cannot store the document in the cluster");
            }
            _ => {}
        }

        self.rollout.run(client, &published).await
    }
}

impl Published {
    /// Fails if the document would remove a setting from one of the nodes.
    fn check_omissions(&self, nodes: &[Node]) -> Result<()> {
        let kept = settings_fields(&self.document);
        let is_kept = |field: &str| {
            // A mapping may replace a plain value.
            kept.iter().filter_map(|kept| kept.strip_prefix(field)).any(|rest| rest.is_empty() || rest.starts_with('.'))
        };

        // A node that already has the request has passed this check.
        for node in nodes.iter().filter(|node| matches!(self.state(node), Ok(State::Pending))) {
            let mut omitted = node.settings().fields;
            omitted.retain(|field| !is_kept(field));
            ensure!(
                omitted.is_empty(),
                "node {} would lose the settings {}, because a document replaces the earlier one; \
                 repeat them, or pass --remove-settings",
                node.name(),
                printable(&omitted.join(", "))
            );
        }
        Ok(())
    }
}

impl Change for Published {
    fn state(&self, node: &Node) -> Result<State, String> {
        let Document { nodes, version, extension, .. } = &self.document;
        if !nodes.is_empty() && !nodes.iter().any(|name| name == node.name()) {
            return Err("the document does not list it".into());
        }
        let settings = node.settings();
        let own = settings.version.ok_or("it is a microcontroller, is still joining, or its agent is too old")?;
        // The agents that count no attempts also ignore the document's extension.
        let attempt = settings.attempt;
        if attempt.is_none() && !extension.servers.is_empty() {
            return Err("its agent is too old for `servers`; update it first".into());
        }

        let is_own = settings.source.as_ref() == Some(&self.source);
        let is_answered = is_own && attempt.is_none_or(|it| it >= requested_attempt(node));

        let cause = settings.message.unwrap_or_default();
        Ok(match settings.phase {
            SettingsPhase::Trial if node.is_online() || is_own => State::Changing("on trial".into()),
            SettingsPhase::Committed if is_own => State::Done,
            _ if own > *version => return Err(format!("it has the later version {own}")),
            _ if node.annotation(SETTINGS) != Some(&self.source) => State::Pending,
            _ if !is_answered => State::Requested("requested".into()),
            SettingsPhase::Reverted => State::Failed(format!("reverted: {cause}")),
            _ => State::Failed(cause),
        })
    }

    fn prepare<'a>(&'a self, client: &'a Client, nodes: &'a [&'a Node]) -> Preparation<'a> {
        Box::pin(async move {
            let Some(readers) = &self.readers else { return Ok(()) };
            readers.add(client, nodes).await
        })
    }

    fn request(&self, node: &Node) -> Value {
        settings_annotations(node.json(), &self.source)
    }

    fn withdrawal(&self) -> Value {
        json!({SETTINGS: null})
    }

    fn trial_time(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.document.trial_seconds))
    }

    fn is_retrying(&self, node: &Node) -> bool {
        node.settings().phase == SettingsPhase::Waiting
    }
}

fn requested_attempt(node: &Node) -> u64 {
    node.annotation(SETTINGS_ATTEMPT).and_then(|text| text.parse().ok()).unwrap_or(0)
}
