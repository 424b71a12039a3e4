//! The operator's commands about an installed bundle. The index holds them, so they need no running agent.

use serde::{Deserialize, Serialize};

/// The latest command about one import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The number of commands since the import, which tells a repeated one from its predecessor.
    pub number: u32,
    /// The command.
    pub order: Order,
}

/// The release that the operator wants to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    /// The imported one, if it passes its trial.
    #[default]
    Run,
    /// The one that runs now. The imported one is only checked and prepared.
    Stage,
    /// The one before the imported one.
    RollBack,
}

impl Request {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
