//! `husk fleet configure`: a rollout of a signed settings document.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use husk_agent::internal::{settings_annotations, settings_secret};
use husk_api::replica::{SETTINGS, SETTINGS_ATTEMPT, SETTINGS_NAMESPACE};
use husk_cluster::Client;
use husk_images::internal::{Document, MAX_DOCUMENT_BYTES};
use serde_json::{Value, json};

use super::node::Node;
use super::report::SettingsPhase;
use super::rollout::{Change, Rollout, State};

/// Arguments of `husk fleet configure`.
#[derive(Args)]
pub(super) struct Configure {
    /// A document from `husk fleet sign`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    rollout: Rollout,
}

/// A document in the cluster.
struct Published {
    /// Name of its Secret.
    source: String,
    document: Document,
}

impl Configure {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let path = self.file.display();
        let bytes = husk_util::internal::read_file_limited(&self.file, MAX_DOCUMENT_BYTES as u64)
            .with_context(|| path.to_string())?;
        let file = husk_api::decode_text(&bytes).map_err(|error| anyhow::anyhow!("{path}: the file {error}"))?;
        let document = Document::peek(file.as_bytes()).with_context(|| path.to_string())?;

        // A cluster gets the namespace from `husk manifests`, together with the role that lets its nodes read it.
        if Node::standalone(client, "").await.context("cannot list the nodes")?.is_some() {
            let created = client.create("/api/v1/namespaces", &json!({"metadata": {"name": SETTINGS_NAMESPACE}})).await;
            if let Some(error) = created.err().filter(|error| !error.is_conflict()) {
                return Err(error).context("cannot store the document on the node");
            }
        }

        let (source, secret) = settings_secret(document.version, &serde_json::from_str(&file)?);
        match client.create(&format!("/api/v1/namespaces/{SETTINGS_NAMESPACE}/secrets"), &secret).await {
            Err(error) if error.is_not_found() => return Err(error).context("apply `husk manifests` first"),
            Err(error) if !error.is_conflict() => {
                return Err(error).context("cannot store the document in the cluster");
            }
            _ => {}
        }

        self.rollout.run(client, &Published { source, document }).await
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
