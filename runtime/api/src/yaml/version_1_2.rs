//! The parser for valid YAML 1.2 that libyaml rejects, such as `[--listen, :8080]` or a tab on a blank line.

use saphyr_parser::{Event as Parsed, Parser, ScalarStyle};

use super::builder::Builder;
use super::event::{Event, Scalar};

/// Parses one part of a file and passes its events to the builder. Returns whether the part is valid.
pub(super) fn parse(text: &str, builder: &mut Builder<'_>) -> bool {
    // This parser identifies anchors by numbers that start at 1.
    let name = |anchor: usize| (anchor > 0).then(|| anchor.to_string());
    let mut parser = Parser::new_from_str(text);
    while let Some(next) = parser.next_event() {
        let Ok((event, span)) = next else { return false };
        let event = match event {
            Parsed::Nothing | Parsed::StreamStart | Parsed::StreamEnd | Parsed::DocumentEnd => continue,
            Parsed::DocumentStart(_) => Event::DocumentStart,
            Parsed::Alias(anchor) => Event::Alias(anchor.to_string()),
            Parsed::SequenceStart(anchor, _) => Event::ListStart(name(anchor)),
            Parsed::MappingStart(anchor, tag) => {
                Event::MapStart { anchor: name(anchor), tag: tag.map(|tag| format!("{}{}", tag.handle, tag.suffix)) }
            }
            Parsed::SequenceEnd | Parsed::MappingEnd => Event::End,
            Parsed::Scalar(text, style, anchor, tag) => Event::Scalar(Scalar {
                text: text.into_owned(),
                is_plain: style == ScalarStyle::Plain,
                ends_in_flow_colon: false,
                anchor: name(anchor),
                tag: tag.map(|tag| format!("{}{}", tag.handle, tag.suffix)),
            }),
        };
        if builder.event(event, span.start.line().saturating_sub(1)).is_err() {
            return false;
        }
    }
    true
}
