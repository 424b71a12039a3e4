//! The settings that signed documents have given the node, and their trial.
//!
//! ```text
//! managed/state.json   the signed files that are committed and on trial, and the last one that was reverted
//! managed/keys.pem     the trusted keys in force, derived from the state at every start
//! ```
//!
//! The agent can write both, so every reader of the state verifies it against the node's own keys. Process 1 and its
//! update workers never use the derived file.

// Only a build with the feature `cluster` receives documents. Every build honours the ones that it finds.
#![cfg_attr(not(feature = "cluster"), allow(dead_code))]

pub(crate) mod boot;
pub(crate) mod health;
pub(crate) mod state;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use husk_api::Settings;
use husk_images::MANAGED_KEYS;
use husk_images::bundle::{Document, Trust, is_read_failure, trusted_keys};
use husk_util::spare::{Removal, Writer};
use husk_util::{Durability, FileMode, Replacement, parent_dir, read_file_limited, spare, sync_dir};
use serde_json::Value;

use self::boot::Boot;
use self::state::State;
use crate::config::parse_file;
use crate::{Configuration, InvalidConfiguration};

const STATE: &str = "managed/state.json";
/// Maximum size of the state in bytes. It grows by one document with each change of the keys.
pub(crate) const MAX_STATE_BYTES: usize = 4 << 20;
/// The fields under `husk` that a document may not set, because they decide which node and which state it applies to.
const FIXED_FIELDS: [&str; 4] = ["dataDir", "nodeName", "socket", "trustedKeys"];

/// The managed settings of one agent.
#[derive(Clone, Debug)]
pub struct Managed {
    data_dir: PathBuf,
    config_file: Option<PathBuf>,
    /// The paths of the keys in that file.
    own_keys: Vec<PathBuf>,
    /// The source of a trial whose start could not be counted, and the error. It might otherwise never end.
    abandoned: Option<(String, String)>,
}

impl Managed {
    /// Returns the settings of the agent with this data directory and configuration file, whose content is `own`.
    pub fn new(data_dir: &Path, config_file: Option<&Path>, own: &Configuration) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            config_file: config_file.map(Path::to_owned),
            own_keys: trusted_keys(own.husk.trusted_keys.as_deref(), data_dir),
            abandoned: None,
        }
    }

    /// Counts a start of the agent, and ends a trial that has had too many or whose settings are invalid.
    pub fn begin(&mut self) {
        protect(&self.data_dir);
        let before = match self.load() {
            Ok(state) => state,
            Err(error) => return tracing::warn!(%error, "cannot read the managed settings"),
        };

        let mut state = before.clone();
        state.count_start();
        if state.trial.is_some()
            && let Some(cause) = self.merge(&state).err().or_else(|| Boot::read()?.failure(&state))
        {
            state.revert(cause);
        }

        if let Err(error) = if state == before { self.write_keys(&state) } else { self.save(&state) } {
            tracing::warn!(%error, "cannot store the managed settings");
            self.abandoned = before.trial.map(|trial| (trial.settings.source, error.to_string()));
        }
    }

    /// Ends the trial, if there is one, because the agent cannot start. Returns whether another start may succeed.
    pub fn fail_start(&self, cause: &str) -> bool {
        let Ok(mut state) = self.load() else { return false };
        state.revert(format!("the agent did not start: {cause}")) && self.save(&state).is_ok()
    }

    /// Returns the configuration in force. `own` is that of the file, which applies if no document overrides it.
    pub fn configuration(&self, own: Configuration) -> Configuration {
        let state = self.load().unwrap_or_default();
        let document = &state.active().document;
        if document.configuration.is_none() {
            return own;
        }

        self.merge(&state).unwrap_or_else(|cause| {
            tracing::warn!("the configuration of settings version {} is ignored: {cause}", document.version);
            own
        })
    }

    /// Returns the keys that a document has set, or `None` if the node's own apply.
    pub fn trust(&self) -> io::Result<Option<Trust>> {
        self.load().map(|state| state.trust())
    }

    /// Checks that the node would accept the signature and the version of a file.
    pub fn check(&self, file: &[u8]) -> Result<Document, String> {
        let unreadable = |error| format!("cannot read the node's settings: {error}");
        let state = self.load().map_err(unreadable)?;
        let trust = state.trust().map_or_else(|| self.own_trust(), Ok).map_err(unreadable)?;

        let document = Document::verify(file, &trust).map_err(|error| error.to_string())?;
        match state.active().document.version {
            own if own < document.version => Ok(document),
            own => Err(format!("the node already has version {own}; a change needs a higher one")),
        }
    }

    /// Returns the record of a boot, and the settings that override the `own` ones of the board.
    pub fn boot(&self, own: &[u8]) -> (Boot, Option<String>) {
        Boot::plan(&self.load().unwrap_or_default(), own)
    }

    /// Removes all documents, so that the node's own settings and keys apply. Returns whether it had any.
    pub fn remove(data_dir: &Path) -> io::Result<bool> {
        match fs::remove_dir_all(parent_dir(&data_dir.join(STATE))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.and_then(|()| sync_dir(data_dir)).map(|()| true),
        }
    }

    /// Returns the configuration that results from the file and the document in force.
    pub(crate) fn merge(&self, state: &State) -> Result<Configuration, String> {
        self.merge_text(state.active().document.configuration.as_deref().unwrap_or_default())
    }

    fn merge_text(&self, overrides: &str) -> Result<Configuration, String> {
        let mut merged = match &self.config_file {
            Some(path) => read_as_json(path)?,
            None => Value::Null,
        };

        override_by(&mut merged, check_overrides(overrides)?);
        let text = if merged.is_null() { String::new() } else { merged.to_string() };
        Configuration::from_yaml(&text).map_err(|error| format!("configuration: {error}"))
    }

    /// Reads and verifies the state. It is empty if the file is missing or damaged.
    pub(crate) fn load(&self) -> io::Result<State> {
        let path = self.path();
        let bytes = match spare::fallback(&path, read_file_limited(&path, MAX_STATE_BYTES as u64)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(State::default()),
            bytes => bytes?,
        };
        let mut state = serde_json::from_slice::<State>(&bytes).unwrap_or_default().verified(&self.own_trust()?);

        if let Some((source, error)) = &self.abandoned
            && state.active().source == *source
        {
            state.revert(format!("the node cannot store its state: {error}"));
        }
        Ok(state)
    }

    pub(crate) fn own_trust(&self) -> io::Result<Trust> {
        let (trust, problems) = Trust::read(&self.own_keys);
        problems.into_iter().find(is_read_failure).map_or(Ok(trust), |problem| Err(io::Error::other(problem)))
    }

    pub(crate) fn has_abandoned_trial(&self) -> bool {
        self.abandoned.is_some()
    }

    /// Stores the state, and puts its keys into force.
    pub(crate) fn save(&self, state: &State) -> io::Result<()> {
        let path = self.path();
        let text = serde_json::to_vec(state)?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(parent_dir(&path))?;
        sync_dir(&self.data_dir)?;

        spare::update(&path, || Replacement::new(&path, FileMode::PRIVATE, Durability::New).write(&text))?;
        self.write_keys(state)
    }

    fn write_keys(&self, state: &State) -> io::Result<()> {
        let path = self.data_dir.join(MANAGED_KEYS);
        let keys = state.active().document.trusted_keys.as_bytes();

        match fs::read(&path) {
            Ok(stored) if stored == keys => Ok(()),
            Ok(_) if keys.is_empty() => fs::remove_file(&path).and_then(|()| sync_dir(parent_dir(&path))),
            Err(_) if keys.is_empty() => Ok(()),
            _ => Replacement::new(&path, FileMode::PRIVATE, Durability::New).write(keys),
        }
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join(STATE)
    }
}

/// Repairs the stored state, and updates its spare.
pub(crate) fn protect(data_dir: &Path) {
    let path = data_dir.join(STATE);
    spare::protect_directory(parent_dir(&path), Writer::Agent, &mut || {
        spare::protect(&path, Removal::IsIntended, |text| serde_json::from_str::<State>(text).is_ok());
    });
}

/// Parses the configuration in a document, and rejects the fields that it may not have.
pub fn check_overrides(text: &str) -> Result<Value, String> {
    let overrides = Settings::parse(text).map_err(|error| format!("configuration: {error}"))?.json_mut().take();
    match FIXED_FIELDS.iter().find(|field| !overrides["husk"][**field].is_null()) {
        Some(field) => Err(format!("configuration: husk.{field} cannot be changed by a document; remove it")),
        None => Ok(overrides),
    }
}

/// Parses a configuration file without decoding it.
pub(crate) fn read_as_json(path: &Path) -> Result<Value, String> {
    let as_json = |text: &str| Ok::<_, InvalidConfiguration>(Settings::parse(text)?.json_mut().take());
    parse_file(path, as_json).map_err(|error| error.to_string())
}

/// Merges mappings by key. Any other value replaces the old one.
pub(crate) fn override_by(own: &mut Value, overrides: Value) {
    match (own, overrides) {
        (_, Value::Null) => {}
        (Value::Object(own), Value::Object(fields)) => {
            fields.into_iter().for_each(|(name, value)| override_by(own.entry(name).or_insert(Value::Null), value));
        }
        (own, value) => *own = value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_are_merged_into_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("config.yaml");
        fs::write(&file, "maxPods: 5\nhusk: {nodeName: a, guestThreads: 2}").expect("written");
        let managed = Managed::new(dir.path(), Some(&file), &Configuration::default());

        let merged = managed.merge_text("husk: {guestThreads: 3}").expect("valid");
        assert_eq!((merged.max_pods, merged.husk.node_name.as_deref()), (Some(5), Some("a")));
        assert_eq!(merged.husk.guest_threads.map(u32::from), Some(3));

        for (text, expected) in
            [("husk: {dataDir: /x}", "cannot be changed"), ("maxPod: 1", "maxPod"), ("a: [", "configuration: ")]
        {
            assert!(managed.merge_text(text).is_err_and(|error| error.contains(expected)), "{text}");
        }
    }

    /// Returns an agent with version 2 committed and version 4 on trial.
    fn of_format_1(dir: &Path) -> Managed {
        for (name, content) in
            [(STATE, include_str!("managed/state-1.json")), ("trust.d/a.pem", include_str!("managed/state-1.pub.pem"))]
        {
            fs::create_dir(parent_dir(&dir.join(name))).expect("created");
            fs::write(dir.join(name), content).expect("written");
        }
        Managed::new(dir, None, &Configuration::default())
    }

    fn max_pods(managed: &Managed) -> Option<u32> {
        managed.configuration(Configuration::default()).max_pods
    }

    #[test]
    fn state_of_format_1_opens() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut managed = of_format_1(dir.path());
        managed.begin();
        assert_eq!(max_pods(&managed), Some(7));
        assert!(managed.fail_start("a test"));
        assert_eq!(max_pods(&managed), Some(5));

        assert!(Managed::remove(dir.path()).expect("removed"));
        assert_eq!(max_pods(&managed), None);
    }

    #[test]
    fn trial_ends_if_its_start_cannot_be_stored() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut managed = of_format_1(dir.path());
        fs::create_dir(dir.path().join(MANAGED_KEYS)).expect("created");

        managed.begin();
        assert_eq!(max_pods(&managed), Some(5));
    }
}
