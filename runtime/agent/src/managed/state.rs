//! The state machine of the managed settings. It does no I/O and reads no clock.

use husk_images::bundle::Trust;
use husk_images::internal::Document;
use serde::{Deserialize, Serialize};

/// Number of starts that a trial may take. A power cut is one, and so is each crash.
const MAX_STARTS: u32 = 3;

/// The content of `state.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct State {
    /// The earlier signed files that have changed the keys. They link the node's own keys to the committed document.
    key_changes: Vec<String>,
    pub(crate) committed: Applied,
    pub(crate) trial: Option<Trial>,
    pub(crate) reverted: Option<Reverted>,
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
    /// The content of `file`, once it is verified.
    #[serde(skip)]
    pub(crate) document: Document,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub(crate) settings: Applied,
    /// Number of times that the agent has started with the settings.
    starts: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reverted {
    pub(crate) source: String,
    pub(crate) version: u64,
    pub(crate) cause: String,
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

    /// Takes a verified document. Only settings that could cut the node off from its cluster go on trial.
    pub(crate) fn accept(&mut self, mut new: Applied) -> Result<(), String> {
        let old = &self.committed;

        // The same document with a further signature has another source.
        let is_known = old.document.version > 0 && new.document == old.document;
        let highest = old.document.version.max(self.reverted.as_ref().map_or(0, |reverted| reverted.version));
        if is_known {
            new.own_board.clone_from(&old.own_board);
        } else if new.document.version <= highest {
            return Err(format!("the node has already had version {highest}; sign a document with a higher version"));
        }

        let is_harmless = new.document.configuration == old.document.configuration
            && new.board(&new.own_board) == old.board(&new.own_board);
        self.trial = Some(Trial { settings: new, starts: 0 });
        if is_harmless || is_known {
            self.commit();
        }
        Ok(())
    }

    pub(crate) fn count_start(&mut self) {
        let Some(trial) = &mut self.trial else { return };
        trial.starts += 1;
        if trial.starts > MAX_STARTS {
            self.revert(format!("the agent started {MAX_STARTS} times without reaching its cluster"));
        }
    }

    pub(crate) fn commit(&mut self) {
        let Some(trial) = self.trial.take() else { return };
        let old = std::mem::replace(&mut self.committed, trial.settings);

        let last = self.key_changes.last().and_then(|file| Document::peek(file.as_bytes()).ok());
        if old.document.version > 0 && last.is_none_or(|last| last.trusted_keys != old.document.trusted_keys) {
            self.key_changes.push(old.file);
        }
    }

    /// Returns to the committed settings. Returns whether there was a trial.
    pub(crate) fn revert(&mut self, cause: String) -> bool {
        let Some(Trial { settings, .. }) = self.trial.take() else { return false };
        self.reverted = Some(Reverted { source: settings.source, version: settings.document.version, cause });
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
