//! The YAML file that describes a card.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use husk_api::{Ambiguity, Spelling};
use husk_card::OverlayEntry;
use husk_util::{parent_dir, read_file_limited};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::spelling;

/// Maximum size of a description in bytes.
const MAX_SIZE: u64 = 1 << 20;
/// The fields that go into `board.yaml`.
const BOARD_FIELDS: [&str; 9] =
    ["console", "hostname", "keyboard", "network", "time", "update", "usbJoin", "watchdog", "wifi"];

/// A description whose paths have been resolved. docs/guide/boards.md explains the fields.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Description {
    pub(super) kit: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) trusted_keys: Vec<PathBuf>,
    pub(super) version: Option<String>,

    #[serde(skip)]
    pub(super) board: Map<String, Value>,
    #[serde(skip)]
    pub(super) config: Option<Value>,
    pub(super) proxy: Option<String>,
    pub(super) no_proxy: Option<String>,
    pub(super) install: Option<String>,
    pub(super) nodes: Option<PathBuf>,
    pub(super) join: Option<String>,
    pub(super) console_password: Option<String>,
    pub(super) credentials: Option<PathBuf>,
    pub(super) settings: Option<PathBuf>,

    pub(super) pods: Vec<PathBuf>,
    pub(super) images: BTreeMap<String, PathBuf>,
    pub(super) bundles: Vec<PathBuf>,

    pub(super) kernel: Kernel,
    /// Names in the kit or paths, which are not resolved.
    pub(super) device_trees: Vec<String>,
    /// Built-in overlays or paths, which are not resolved.
    pub(super) overlays: Vec<OverlayEntry>,
    pub(super) slot_files: BTreeMap<String, PathBuf>,
    pub(super) root_files: BTreeMap<String, PathBuf>,
    pub(super) secure_boot: Option<SecureBoot>,
    pub(super) vendor_loaders: Vec<VendorLoader>,
    pub(super) loader_watchdog_seconds: u16,

    /// The directory of the file.
    #[serde(skip)]
    pub(super) dir: PathBuf,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Kernel {
    pub(super) image: Option<PathBuf>,
    pub(super) modules: Option<PathBuf>,
    pub(super) options: String,
    pub(super) load: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecureBoot {
    pub(super) key: PathBuf,
    pub(super) certificate: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct VendorLoader {
    pub(super) file: PathBuf,
    pub(super) offset: u64,
}

impl Description {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let bytes = read_file_limited(path, MAX_SIZE)?;
        let text = husk_api::decode_text(&bytes).map_err(|error| anyhow!("the file {error}"))?;
        let mut settings = husk_api::parse_board_settings(&text)?;

        let mut take = |name: &str| settings.json_mut().as_object_mut()?.remove(name);
        let board = BOARD_FIELDS.into_iter().filter_map(|name| Some((name.to_owned(), take(name)?))).collect();
        let dir = parent_dir(path).to_owned();
        let config = match take("config") {
            Some(Value::String(name)) => read_config(&dir.join(&name)).with_context(|| format!("config: {name}"))?,
            fields => fields,
        };

        let rest = settings.decode().map_err(|error| match error.to_string() {
            text if text.contains("`trustedKeys`") => anyhow!("{text}, `config`, `{}`", BOARD_FIELDS.join("`, `")),
            text => anyhow!(text),
        });
        let mut description = Self { board, config, dir, ..rest? };
        check_spelling(&text)?;
        description.resolve_paths();
        Ok(description)
    }

    fn resolve_paths(&mut self) {
        let kernel = &mut self.kernel;
        let single = [
            &mut self.kit,
            &mut self.key,
            &mut self.credentials,
            &mut self.settings,
            &mut self.nodes,
            &mut kernel.image,
            &mut kernel.modules,
        ];
        let lists = [&mut self.trusted_keys, &mut self.pods, &mut self.bundles];
        let maps = [&mut self.images, &mut self.slot_files, &mut self.root_files];

        let paths = single.into_iter().flatten().chain(lists.into_iter().flatten());
        let paths = paths.chain(maps.into_iter().flat_map(BTreeMap::values_mut));
        let paths = paths.chain(self.secure_boot.iter_mut().flat_map(|it| [&mut it.key, &mut it.certificate]));
        for path in paths.chain(self.vendor_loaders.iter_mut().map(|loader| &mut loader.file)) {
            *path = self.dir.join(&*path);
        }
    }
}

/// Fails if YAML changes a value in one of the three parts of a description.
fn check_spelling(text: &str) -> Result<()> {
    let whole = Spelling::new(text);
    let part = |is_wanted: fn(&str) -> bool| {
        let retain =
            |json: &mut Value| json.as_object_mut().into_iter().for_each(|all| all.retain(|name, _| is_wanted(name)));
        whole.clone().without(&retain)
    };

    spelling::check_board(part(|name| BOARD_FIELDS.contains(&name)))?;
    spelling::check_config(whole.section("config"))?;
    Ok(spelling::refuse(part(|name| name != "config" && !BOARD_FIELDS.contains(&name)).ambiguities::<Description>())?)
}

/// Fails if YAML changes a value of a `board.yaml` or a `config.yaml` that goes onto the card.
pub(super) fn check_file_spelling(bytes: &[u8], check: fn(Spelling) -> Result<(), Ambiguity>) -> Result<()> {
    let text = husk_api::decode_text(bytes).map_err(|error| anyhow!("the file {error}"))?;
    Ok(check(Spelling::new(&text))?)
}

/// Reads an agent's configuration file. Returns `None` if it is empty.
fn read_config(path: &Path) -> Result<Option<Value>> {
    let bytes = read_file_limited(path, MAX_SIZE)?;
    check_file_spelling(&bytes, spelling::check_config)?;
    Ok(Some(parse_config(&bytes)?).filter(|fields| !fields.is_null()))
}

/// Returns the fields of an agent's configuration, or null for an empty file.
pub(super) fn parse_config(bytes: &[u8]) -> Result<Value> {
    let text = husk_api::decode_text(bytes).map_err(|error| anyhow!("the file {error}"))?;
    Ok(husk_api::Settings::parse(&text)?.json_mut().take())
}
