//! Adapts the settings of a card to the emulator. The result goes only onto the copy that is booted.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, anyhow};
use husk_apiserver::{Credentials, ListedToken};
use husk_card::{Files, read_file};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::relay::GUEST_ADDRESS;
use super::source::Card;
use crate::card::description::parse_config;
use crate::card::settings::CONFIG;
use crate::token::{self, Access};

const BOARD: &str = "board.yaml";
/// The sections of `board.yaml` that could make the board unreachable.
const OMITTED_SECTIONS: [&str; 3] = ["network", "wifi", "console"];
/// The address to which QEMU forwards the API. With DHCP, pods could start before the simulator is reachable.
const ADDRESS: &str = "10.0.2.15/24";
/// The files and directories with which a board would not run a node of its own.
const OMITTED_FILES: [&str; 4] = ["install", "install.txt", "nodes", "join.txt"];
/// The fields that locate a peripheral. Each kind has one of them.
const LOCATIONS: [&str; 4] = ["path", "chip", "device", "interface"];
/// On a busy workstation, an emulator can stall for longer than a board's default timeout.
const WATCHDOG_SECONDS: u32 = 60;
/// The user of the token that is added.
const USER: &str = "husk-card-run";

/// The treatment of the peripherals that a card declares.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Peripherals {
    Unchanged,
    Simulated,
}

/// The settings of the copy, without the token.
pub(super) struct Adapted {
    pub(super) files: Files,
    /// The names of the settings that were left out.
    pub(super) omitted: Vec<&'static str>,
    /// The names of the peripherals that the simulator serves.
    pub(super) simulated: Vec<String>,
}

/// An agent's configuration. Its own type cannot be used, because it exists only on Linux and knows no later fields.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Config {
    #[serde(default)]
    pub(super) husk: HuskSection,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct HuskSection {
    pub(super) devices: BTreeMap<String, Map<String, Value>>,
    secure_listen: String,
    credentials_path: String,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Default, Serialize, Deserialize)]
struct Board {
    #[serde(default)]
    watchdog: Watchdog,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Watchdog {
    timeout_seconds: Option<u32>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Config {
    /// Decodes the fields of a file, which are null if it is empty.
    pub(super) fn from_fields(fields: Value) -> Result<Self> {
        Ok(Option::deserialize(fields)?.unwrap_or_default())
    }
}

/// Returns the settings with which a card's API is reachable under the emulator.
pub(super) fn settings(card: &Card, peripherals: Peripherals) -> Result<Adapted> {
    let mut adapted = Adapted { files: card.image.settings()?, omitted: Vec::new(), simulated: Vec::new() };
    adapted.adapt_board().context(BOARD)?;
    adapted.adapt_config(card, peripherals).context(CONFIG)?;

    for name in OMITTED_FILES {
        if adapted.files.extract_if(.., |path, _| path.split('/').next() == Some(name)).count() > 0 {
            adapted.omitted.push(name);
        }
    }
    Ok(adapted)
}

impl Adapted {
    fn adapt_board(&mut self) -> Result<()> {
        let bytes = self.files.remove(BOARD).unwrap_or_default();
        let text = husk_api::decode_text(&bytes).map_err(|error| anyhow!("the file {error}"))?;
        let fields = husk_api::parse_board_settings(&text)?.json_mut().take();
        let mut board: Board = Option::deserialize(fields)?.unwrap_or_default();

        self.omitted.extend(OMITTED_SECTIONS.into_iter().filter(|name| board.others.remove(*name).is_some()));
        board.others.insert("network".into(), json!({"address": ADDRESS}));
        board.watchdog.timeout_seconds.get_or_insert(WATCHDOG_SECONDS);
        self.files.insert(BOARD.into(), serde_saphyr::to_string(&board)?.into_bytes());
        Ok(())
    }

    fn adapt_config(&mut self, card: &Card, peripherals: Peripherals) -> Result<()> {
        let Some(bytes) = self.files.get_mut(CONFIG) else { return Ok(()) };
        let mut config = Config::from_fields(parse_config(bytes)?)?;
        config.husk.secure_listen = "[::]:6443".into();
        config.husk.credentials_path = "/data/credentials".into();

        if peripherals == Peripherals::Simulated {
            // The kit's own peripherals are those that QEMU emulates.
            let of_kit = Config::from_fields(parse_config(&card.system.config)?)?.husk.devices;
            for (name, fields) in &mut config.husk.devices {
                let is_own = card.declared.contains(name) || of_kit.get(name) != Some(fields);
                let location = fields.iter_mut().find(|(field, _)| LOCATIONS.contains(&field.as_str()));
                if is_own && let Some((_, location)) = location {
                    *location = format!("simulator:{GUEST_ADDRESS}").into();
                    self.simulated.push(name.clone());
                }
            }
        }

        *bytes = serde_saphyr::to_string(&config)?.into_bytes();
        Ok(())
    }

    /// Adds a token with full access to the card's credentials, or to new ones if it has none.
    pub(super) fn add_token(&mut self) -> Result<Access> {
        let dir = tempfile::tempdir().context("cannot create a temporary directory")?;
        let names = [Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS];
        let files = names.map(|name| (format!("credentials/{name}"), dir.path().join(name)));
        for (on_card, path) in &files {
            self.files.get(on_card).map_or(Ok(()), |content| fs::write(path, content))?;
        }

        let token = token::generate();
        token::prepare_credentials(dir.path(), "https://127.0.0.1")?;
        token::add(dir.path(), &ListedToken::new(Credentials::digest(&token), USER.into()))?;

        for (on_card, path) in files {
            self.files.insert(on_card, read_file(&path)?);
        }
        Access::new(dir.path(), token)
    }
}
