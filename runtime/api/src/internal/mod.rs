//! Items for Husk's other crates. They are not covered by the compatibility promise.

mod board;
pub mod deep_json;
pub mod go_json;
pub mod json;
pub mod object;
pub mod placeholder;

pub use self::board::parse_board_settings;
pub use crate::validate::warnings;

/// The generated description of the Kubernetes types.
pub mod schema {
    pub use crate::schema::{Container, Field, Item, PatchStrategy, Presence, Rule, Struct, Tag};
}

/// Typed views, which read the fields of an object from a JSON tree or from its encoded bytes.
pub mod view {
    pub use crate::view::*;
}
