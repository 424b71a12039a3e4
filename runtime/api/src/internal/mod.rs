//! Items for Husk's other crates. They are not covered by the compatibility promise.

mod board;
pub mod deep_json;
pub mod go_json;
pub mod json;
pub mod placeholder;

pub use self::board::parse_board_settings;
pub use crate::validate::warnings;
