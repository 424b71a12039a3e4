//! The state machine of the managed settings. It does no I/O and reads no clock.

use husk_core::trial::Starts;
use husk_images::Digest;
use husk_images::bundle::{Document, Trust};
use serde::{Deserialize, Serialize};

use super::health::Expected;

/// Number of starts that a trial may take. A power cut is one, and so is each crash.
const MAX_STARTS: u32 = 3;
/// Maximum number of earlier documents whose sources are remembered.
const MAX_SUPERSEDED: usize = 32;

/// The content of `state.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State {
    /// The earlier signed files that have changed the keys. They link the node's own keys to the committed document.
    key_changes: Vec<String>,
    pub(crate) committed: Applied,
    pub(crate) trial: Option<Trial>,
    pub(crate) reverted: Option<Reverted>,
    /// The sources of earlier documents. A cluster that is restored from a backup requests one of them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    superseded: Vec<String>,
}

/// A document that the node has accepted. The default stands for none, and has version 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Applied {
    /// Name of the Secret that has brought it.
    pub(crate) source: String,
    /// The signed file.
    pub(crate) file: String,
    /// Digest of the `board.yaml` on the data partition at that time.
    pub(crate) own_board: String,
    /// The number of the request that has brought it.
    #[serde(default)]
    pub(crate) attempt: u64,
    /// The IDs of the keys that it removes, unless it forces their removal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) removed_keys: Vec<Digest>,
    /// The content of `file`, once it is verified.
    #[serde(skip)]
    pub(crate) document: Document,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    pub(crate) settings: Applied,
    /// Number of times that the agent has started with the settings.
    starts: u32,
    #[serde(default)]
    pub(crate) expected: Expected,
    /// The interval of the lease before the restart.
    pub(crate) lease_seconds: Option<u64>,
    #[serde(default)]
    pub(crate) access: Access,
}

/// The way in which the owner administered the node before a trial. The new settings must preserve it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Access {
    #[default]
    Cluster,
    /// The node's own API, over TLS.
    Api,
    /// Its socket or a USB drive.
    OnSite,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reverted {
    pub(crate) source: String,
    pub(crate) version: u64,
    pub(crate) cause: String,
    #[serde(default)]
    pub(crate) attempt: u64,
}

impl Applied {
    /// Returns the board's settings. Whoever has changed the board's own ones since then, at the site, knows better.
    pub(crate) fn board(&self, own_board: &str) -> Option<&str> {
        self.document.board.as_deref().filter(|_| self.own_board == own_board)
    }
}

impl State {
    /// Follows the signatures from the node's `own` keys, and drops the documents that they do not reach.
    pub(crate) fn verified(mut self, own: &Trust) -> Self {
        let mut last: Option<Document> = None;
        let mut follow = |file: &str| {
            let trust = last.as_ref().map_or_else(|| own.clone(), Document::trust);
            let document = Document::verify(file.as_bytes(), &trust).ok()?;
            let is_in_order = last.as_ref().is_none_or(|last| last.version <= document.version);
            is_in_order.then(|| last.insert(document).clone())
        };

        self.key_changes.retain(|file| follow(file).is_some());
        let mut open = |applied: Applied| Some(Applied { document: follow(&applied.file)?, ..applied });
        self.committed = open(self.committed).unwrap_or_default();
        self.trial = self.trial.and_then(|trial| Some(Trial { settings: open(trial.settings)?, ..trial }));

        if self.committed.document.version == 0 {
            self.key_changes.clear();
            self.superseded.clear();
        }
        self
    }

    /// Returns the settings in force.
    pub(crate) fn active(&self) -> &Applied {
        self.trial.as_ref().map_or(&self.committed, |trial| &trial.settings)
    }

    /// Returns the keys in force, unless they are the node's own.
    pub(crate) fn trust(&self) -> Option<Trust> {
        Some(&self.active().document).filter(|document| document.version > 0).map(Document::trust)
    }

    /// Returns whether the settings on trial take effect only when the agent or the board starts.
    pub(crate) fn needs_restart(&self) -> bool {
        self.active().document.configuration != self.committed.document.configuration || self.changes_board()
    }

    /// Returns whether the settings on trial have other sections of `board.yaml`.
    pub(crate) fn changes_board(&self) -> bool {
        let new = self.active();
        new.board(&new.own_board) != self.committed.board(&new.own_board)
    }

    /// Returns whether the settings on trial have other addresses of the API server.
    pub(crate) fn changes_servers(&self) -> bool {
        self.active().document.extension.servers != self.committed.document.extension.servers
    }

    /// Returns whether the outcome of a request is known, so that its document is not fetched.
    pub(crate) fn has_answered(&self, source: &str, attempt: u64) -> bool {
        source == self.committed.source
            || self.superseded.iter().any(|earlier| earlier == source)
            || self.reverted.as_ref().is_some_and(|it| it.source == source && attempt <= it.attempt)
    }

    /// Accepts a verified document. It goes on trial unless it can neither stop a pod nor cut the node off.
    pub(crate) fn accept(&mut self, mut new: Applied) -> Result<(), String> {
        let old = &self.committed;

        // The same document with a further signature has another source.
        let is_known = old.document.version > 0 && new.document == old.document;
        let is_retry = new.document.version > old.document.version
            && self.reverted.as_ref().is_some_and(|it| {
                it.source == new.source && it.version == new.document.version && it.attempt < new.attempt
            });
        let highest = old.document.version.max(self.reverted.as_ref().map_or(0, |reverted| reverted.version));
        if is_known {
            new.own_board.clone_from(&old.own_board);
        } else if new.document.version <= highest && !is_retry {
            return Err(format!("the node has already had version {highest}; sign a document with a higher version"));
        }

        self.trial = Some(Trial {
            settings: new,
            starts: 0,
            expected: Expected::default(),
            lease_seconds: None,
            access: Access::default(),
        });
        let is_harmless = !self.needs_restart() && !self.changes_servers() && self.active().removed_keys.is_empty();
        if is_harmless || is_known {
            self.commit();
        }
        Ok(())
    }

    pub(crate) fn count_start(&mut self) {
        let Some(trial) = &mut self.trial else { return };
        if let Some(Starts(starts)) = Starts(trial.starts).next(MAX_STARTS) {
            trial.starts = starts;
        } else {
            self.revert(format!("the agent started {MAX_STARTS} times without completing the trial"));
        }
    }

    pub(crate) fn commit(&mut self) {
        let Some(trial) = self.trial.take() else { return };
        let old = std::mem::replace(&mut self.committed, trial.settings);

        let version = self.committed.document.version;
        let reverted = self.reverted.take_if(|it| it.version <= version).filter(|it| it.version < version);
        self.superseded.extend(reverted.map(|it| it.source));
        self.superseded.extend((1..version).contains(&old.document.version).then_some(old.source));
        self.superseded.drain(..self.superseded.len().saturating_sub(MAX_SUPERSEDED));

        let last = self.key_changes.last().and_then(|file| Document::peek(file.as_bytes()).ok());
        if old.document.version > 0 && last.is_none_or(|last| last.trusted_keys != old.document.trusted_keys) {
            self.key_changes.push(old.file);
        }
    }

    /// Returns to the committed settings. Returns whether there was a trial.
    pub(crate) fn revert(&mut self, cause: String) -> bool {
        let Some(Trial { settings, .. }) = self.trial.take() else { return false };
        let Applied { source, attempt, document, .. } = settings;
        self.reverted = Some(Reverted { source, version: document.version, cause, attempt });
        true
    }
}

#[cfg(test)]
mod tests {
    use husk_images::bundle::PrivateKey;

    use super::*;

    struct Key {
        private: PrivateKey,
        pem: String,
    }

    impl Key {
        fn new() -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let private = PrivateKey::generate().expect("random numbers");
            private.write(&dir.path().join("key"), &dir.path().join("public")).expect("written");
            Self { private, pem: Document::read_keys(&[dir.path().join("public")]).expect("a key") }
        }

        fn trust(&self) -> Trust {
            Document { trusted_keys: self.pem.clone(), ..Document::default() }.trust()
        }

        fn sign(&self, version: u64, configuration: Option<&str>, trusted: &Self) -> Applied {
            let configuration = configuration.map(Into::into);
            let document = Document { version, configuration, trusted_keys: trusted.pem.clone(), ..Default::default() };
            Applied { file: document.sign(std::slice::from_ref(&self.private)), document, ..Applied::default() }
        }
    }

    fn reopen(state: &State, own: &Key) -> State {
        let stored: State = serde_json::from_value(serde_json::to_value(state).expect("JSON")).expect("a state");
        stored.verified(&own.trust())
    }

    #[test]
    fn signatures_lead_from_the_own_key_through_every_rotation() {
        let [first, second, third] = [(); 3].map(|()| Key::new());
        let mut state = State::default();
        for (version, (signer, trusted)) in
            (1..).zip([(&first, &second), (&second, &second), (&second, &third), (&third, &third), (&third, &third)])
        {
            state.accept(signer.sign(version, None, trusted)).expect("accepted");
            assert_eq!((&state.trial, &reopen(&state, &first)), (&None, &state));
        }
        assert_eq!(state.key_changes.len(), 2);

        // The owner may replace the node's own key with the current one.
        assert_eq!(reopen(&state, &third).committed, state.committed);
        assert_eq!(reopen(&state, &Key::new()), State::default());
    }

    #[test]
    fn stored_document_of_a_foreign_or_removed_key_has_no_effect() {
        let [old, new, foreign] = [(); 3].map(|()| Key::new());
        for signer in [&old, &foreign] {
            let mut state = State::default();
            state.accept(old.sign(1, None, &new)).expect("accepted");
            state.accept(signer.sign(2, Some("maxPods: 1"), &foreign)).expect("accepted");
            assert_eq!(reopen(&state, &old).active().document.version, 1);
        }
    }

    #[test]
    fn versions_never_go_back_or_repeat() {
        let [key, other] = [(); 2].map(|()| Key::new());
        let mut state = State::default();
        assert!(state.accept(key.sign(0, None, &key)).is_err());
        state.accept(key.sign(5, None, &key)).expect("accepted");

        assert!(state.accept(key.sign(4, None, &other)).is_err());
        assert!(state.accept(key.sign(5, None, &other)).is_err());
        state.accept(key.sign(5, None, &key)).expect("accepted");

        state.accept(key.sign(6, Some("broken"), &key)).expect("accepted");
        assert!(state.revert("no uplink".into()));
        assert!(state.accept(key.sign(6, Some("broken"), &key)).is_err());
    }

    #[test]
    fn each_new_attempt_repeats_a_reverted_trial_once() {
        let key = Key::new();
        let request = |attempt| Applied { source: "a".into(), attempt, ..key.sign(1, Some("x"), &key) };
        let mut state = State::default();

        for attempt in 1..3 {
            assert!(!state.has_answered("a", attempt));
            state.accept(request(attempt)).expect("accepted");
            assert!(state.revert("no uplink".into()));

            state = reopen(&state, &key);
            assert!(state.has_answered("a", attempt) && state.accept(request(attempt)).is_err());
        }

        state.accept(key.sign(2, None, &key)).expect("accepted");
        assert!(state.accept(request(9)).is_err());
    }

    #[test]
    fn earlier_documents_are_not_fetched_again() {
        let key = Key::new();
        let mut state = State::default();
        for version in 1..=40_u64 {
            state.accept(Applied { source: version.to_string(), ..key.sign(version, None, &key) }).expect("accepted");
        }
        assert_eq!(["1", "39", "40", "41"].map(|source| state.has_answered(source, 0)), [false, true, true, false]);
    }

    #[test]
    fn keys_and_servers_are_tried_without_a_restart() {
        let [old, new] = [(); 2].map(|()| Key::new());
        let rotation = Applied { removed_keys: vec![old.private.public().id()], ..old.sign(1, None, &new) };
        let mut relocation = old.sign(1, None, &old);
        relocation.document.extension.servers = vec!["https://a.example".into()];

        for settings in [rotation, relocation] {
            let mut state = State::default();
            state.accept(settings).expect("accepted");
            assert!(state.trial.is_some() && !state.needs_restart());
        }
    }

    #[test]
    fn crash_loop_ends_the_trial() {
        let key = Key::new();
        let mut state = State::default();
        state.accept(key.sign(1, Some("x"), &key)).expect("accepted");
        (0..MAX_STARTS).for_each(|_| state.count_start());
        assert_eq!(state.active().document.version, 1);

        state.count_start();
        assert_eq!((state.active(), state.reverted.is_some()), (&Applied::default(), true));
    }
}
