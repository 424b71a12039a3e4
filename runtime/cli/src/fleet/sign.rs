//! `husk fleet sign`: turns a description of settings into a signed document.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use husk_api::Spelling;
use husk_cluster::Server;
use husk_images::bundle::{Document, Extension, MAX_DOCUMENT_BYTES, PrivateKey};
use husk_util::{Durability, FileMode, Replacement, parent_dir, read_file_limited};
use serde::Deserialize;

use crate::out::out;
use crate::spelling;

/// The sections of `board.yaml` that a document can override.
const BOARD_SECTIONS: [&str; 3] = ["network", "time", "wifi"];
/// Maximum number of addresses in `servers`.
const MAX_SERVERS: usize = 8;

pub(super) const HELP: &str = "\
The description names files relative to itself. Its version and its keys are required:

  version: 2                       # higher than that of every earlier document
  trustedKeys: [2027.pub.pem]      # all keys that the nodes trust from now on
  configuration: overrides.yaml    # fields that override the agent's configuration
  board: network.yaml              # sections that override a board's board.yaml
  nodes: [pump-3]                  # the nodes that may use it (default: all)
  trialSeconds: 300                # the time in which a node must reach its cluster, and its pods be Ready again
  servers: [a.example.com:6443]    # the addresses of the API server
  forceKeyRemoval: false           # whether to remove a key that an image in use still needs

A document replaces the earlier one. `husk fleet configure` refuses it if a node would lose a setting.

A node accepts the document if it trusts one of the signing keys. Until every node has the new key, sign with the old one too.";

/// Arguments of `husk fleet sign`.
#[derive(Args)]
pub(super) struct Sign {
    /// The description, in YAML
    #[arg(value_name = "FILE")]
    description: PathBuf,
    /// A private key from `husk bundle keygen`; may be repeated
    #[arg(long, value_name = "FILE", required = true)]
    key: Vec<PathBuf>,
    /// The document to write
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Description {
    version: u64,
    trusted_keys: Vec<PathBuf>,
    configuration: Option<PathBuf>,
    board: Option<PathBuf>,
    nodes: Option<Vec<String>>,
    trial_seconds: Option<u64>,
    servers: Vec<String>,
    force_key_removal: bool,
}

impl Sign {
    pub(super) fn run(self) -> Result<ExitCode> {
        let document = describe(&self.description).with_context(|| self.description.display().to_string())?;
        let keys = self.key.iter().map(|path| PrivateKey::read(path)).collect::<Result<Vec<_>, _>>()?;
        let file = document.sign(&keys);
        Document::peek(file.as_bytes()).with_context(|| self.description.display().to_string())?;

        let inputs = self.key.iter().chain([&self.description]).filter_map(|path| path.canonicalize().ok());
        let is_input = self.output.canonicalize().is_ok_and(|output| { inputs }.any(|input| input == output));
        ensure!(!is_input, "-o: {} is one of the inputs; choose another file", self.output.display());

        let written = Replacement::new(&self.output, FileMode::PRIVATE, Durability::New).write(file.as_bytes());
        written.with_context(|| self.output.display().to_string())?;
        out(format_args!("wrote version {} to {}", document.version, self.output.display()));
        Ok(ExitCode::SUCCESS)
    }
}

fn describe(path: &Path) -> Result<Document> {
    let description: Description = husk_api::Settings::parse_untyped(&read(path)?)?.decode()?;
    let trial_seconds = description.trial_seconds.unwrap_or(300);
    ensure!(description.version > 0, "version: set it to a number above that of every earlier document");
    ensure!((5..=86_400).contains(&trial_seconds), "trialSeconds: must be from 5 to 86400");
    ensure!(
        description.nodes.as_ref().is_none_or(|nodes| !nodes.is_empty()),
        "nodes: the list is empty; leave it out for all nodes"
    );
    ensure!(
        !description.trusted_keys.is_empty(),
        "trustedKeys: a node without a key could never be changed again; list all keys that it trusts"
    );

    ensure!(description.servers.len() <= MAX_SERVERS, "servers: list at most {MAX_SERVERS} addresses");
    let servers = description.servers.iter().map(|url| Server::parse(url).map(|server| server.to_string()));
    let servers = servers.collect::<Result<Vec<_>, _>>().context("servers")?;

    let beside = |name: &PathBuf| parent_dir(path).join(name);
    let content = |name: &PathBuf| read(&beside(name)).with_context(|| name.display().to_string());
    let trusted_keys = Document::read_keys(&Vec::from_iter(description.trusted_keys.iter().map(beside)))?;
    let document = Document {
        version: description.version,
        nodes: description.nodes.unwrap_or_default(),
        trial_seconds,
        configuration: description.configuration.as_ref().map(content).transpose()?,
        board: description.board.as_ref().map(content).transpose()?,
        trusted_keys,
        extension: Extension { servers, force_key_removal: description.force_key_removal },
    };

    if let Some(board) = &document.board {
        let sections = husk_api::Settings::parse_untyped(board).context("board")?.json_mut().take();
        let other =
            sections.as_object().and_then(|all| all.keys().find(|name| !BOARD_SECTIONS.contains(&name.as_str())));
        ensure!(
            other.is_none(),
            "board: a document can set only {}; remove {:?}",
            BOARD_SECTIONS.join(", "),
            other.map_or("", |it| it)
        );
    }
    // Other systems lack the agent's code. There, the nodes report an invalid setting.
    #[cfg(target_os = "linux")]
    {
        let board = document.board.as_deref().map(|text| husk_init::check_board_settings(text.as_bytes()));
        board.transpose().map_err(|cause| anyhow!("board: {cause}"))?;
        if let Some(text) = &document.configuration {
            husk_agent::check_overrides(text).map_err(|cause| anyhow!(cause))?;
            // A field may be valid only together with one of the node's own file.
            if let Err(error @ husk_agent::InvalidConfiguration::Decode(_)) = husk_agent::Configuration::from_yaml(text)
            {
                return Err(error).context("configuration");
            }
        }
    }
    if let Some(text) = &document.configuration {
        spelling::check_config(Spelling::new(text)).context("configuration")?;
    }
    if let Some(text) = &document.board {
        spelling::check_board(Spelling::new(text)).context("board")?;
    }
    Ok(document)
}

fn read(path: &Path) -> Result<String> {
    let bytes = read_file_limited(path, MAX_DOCUMENT_BYTES as u64)?;
    Ok(husk_api::decode_text(&bytes).map_err(|error| anyhow!("the file {error}"))?.to_string())
}
