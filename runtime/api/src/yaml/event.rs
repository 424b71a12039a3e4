//! The interface between the two parsers and the tree builder. Its lines count from 0 at the start of a part.

use super::syntax_error::SyntaxError;

/// One step in a document.
pub(super) enum Event {
    DocumentStart,
    Scalar(Scalar),
    /// A reference to the value with this anchor.
    Alias(String),
    /// The start of a list, with its anchor.
    ListStart(Option<String>),
    /// The start of a map, with its anchor and its expanded tag.
    MapStart {
        anchor: Option<String>,
        tag: Option<String>,
    },
    /// The end of the innermost list or map.
    End,
}

/// A scalar before the resolution of its type.
pub(super) struct Scalar {
    pub(super) text: String,
    /// Whether the scalar is neither quoted nor a block.
    pub(super) is_plain: bool,
    /// Whether the text ends in a colon that directly precedes a comma or a bracket, as in `{a:}`.
    pub(super) ends_in_flow_colon: bool,
    pub(super) anchor: Option<String>,
    /// The expanded tag, such as `tag:yaml.org,2002:str`.
    pub(super) tag: Option<String>,
}

/// The reason why a parser stopped early.
pub(super) enum Failure {
    /// The text violates the parser's grammar.
    Syntax(SyntaxError),
    /// The builder rejected an event.
    Content { line: usize, message: String },
}
