//! Refuses settings for a node in which YAML changes a value, such as the name `0042`.
//!
//! Only Linux has the types of these settings.

use husk_api::{Ambiguity, Spelling};

/// Checks the fields of an agent's configuration.
pub(crate) fn check_config(spelling: Spelling) -> Result<(), Ambiguity> {
    refuse(cfg_select! {
        target_os = "linux" => { husk_agent::Configuration::find_ambiguities(spelling) }
        _ => { spelling.untyped_ambiguities() }
    })
}

/// Checks the fields of a `board.yaml`.
pub(crate) fn check_board(spelling: Spelling) -> Result<(), Ambiguity> {
    refuse(cfg_select! {
        target_os = "linux" => { husk_init::board_ambiguities(spelling) }
        _ => { spelling.untyped_ambiguities() }
    })
}

/// Fails with the first ambiguity, if there is one.
pub(crate) fn refuse(found: Vec<Ambiguity>) -> Result<(), Ambiguity> {
    found.into_iter().next().map_or(Ok(()), Err)
}
