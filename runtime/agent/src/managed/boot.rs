//! The settings with which a board has booted. Process 1 records them, and the agent compares them with its state.

use std::{fs, io};

use husk_images::Digest;
use serde::{Deserialize, Serialize};

use super::state::State;

const RECORD: &str = "/run/husk-settings";
/// The file that exists until the network of a document works as well as the board's network has before.
pub const NETWORK_UNPROVEN: &str = "/run/husk-network-unproven";

/// The part that a settings document has played in this boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// Digest of the `board.yaml` on the data partition.
    pub(crate) own_board: String,
    /// Version of the document that was in force.
    version: u64,
    /// Digest of the board's settings from that document.
    board: Option<String>,
    /// The reason why process 1 has ignored them.
    pub error: Option<String>,
}

impl Boot {
    /// Returns the record of a boot in this state, and the settings that override the board's `own` ones.
    pub(super) fn plan(state: &State, own: &[u8]) -> (Self, Option<String>) {
        let own_board = Digest::of(own).hex();
        let board = state.active().board(&own_board).map(str::to_owned);
        let version = state.active().document.version;
        (Self { own_board, version, board: board.as_deref().map(digest_of), error: None }, board)
    }

    /// Makes the record available to the agent.
    pub fn publish(&self) -> io::Result<()> {
        fs::write(RECORD, serde_json::to_vec(self)?)
    }

    /// Returns the record, if this machine is a board.
    pub(crate) fn read() -> Option<Self> {
        serde_json::from_slice(&fs::read(RECORD).ok()?).ok()
    }

    /// Returns whether the state asks for other settings than the board runs with.
    ///
    /// Only the start and the end of a trial count. They are limited, so no disagreement can cause a loop of reboots.
    pub(crate) fn is_outdated(&self, state: &State) -> bool {
        let is_reverted = state.reverted.as_ref().is_some_and(|reverted| reverted.version == self.version);
        (state.trial.is_some() || is_reverted) && state.active().board(&self.own_board).map(digest_of) != self.board
    }

    /// Returns the reason why the settings on trial are not in use.
    pub(super) fn failure(&self, state: &State) -> Option<String> {
        let error = self.error.as_ref().filter(|_| self.version == state.active().document.version)?;
        Some(format!("board: {error}"))
    }
}

fn digest_of(text: &str) -> String {
    Digest::of(text.as_bytes()).hex()
}

#[cfg(test)]
mod tests {
    use husk_images::bundle::Document;

    use super::super::state::Applied;
    use super::*;

    #[test]
    fn board_reboots_once_into_a_trial_and_once_out_of_it() {
        let mut state = State::default();
        let boot = |state: &State| Boot::plan(state, b"own").0;
        let before = boot(&state);
        let document = Document { version: 1, board: Some("network: {}".into()), ..Document::default() };
        state
            .accept(Applied { document, own_board: before.own_board.clone(), ..Applied::default() })
            .expect("accepted");

        let during = boot(&state);
        assert!(before.is_outdated(&state) && !during.is_outdated(&state));
        assert_eq!(Boot::plan(&state, b"changed at the site").1, None);

        state.revert("no uplink".into());
        assert!(during.is_outdated(&state) && !boot(&state).is_outdated(&state));
    }
}
