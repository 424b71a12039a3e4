//! A safe interface to the parser of `libyaml-rs`.

use std::ffi::CStr;
use std::marker::PhantomData;
use std::mem::MaybeUninit;

use libyaml_rs as sys;

use super::builder::Builder;
use super::event::{Event, Failure, Scalar};
use super::mask::Masked;
use super::syntax_error::{Position, SyntaxError};

/// Parses one part of a file and passes its events to the builder.
pub(super) fn parse(text: &str, builder: &mut Builder<'_>) -> Result<(), Failure> {
    let masked = Masked::new(text);
    let mut parser = Parser::new(masked.as_str());
    let mut follows_document = false;
    loop {
        let Some(raw) = parser.next() else {
            let error = parser.error(masked.as_str(), builder.first_line());
            return Err(Failure::Syntax(SyntaxError { follows_document, ..error }));
        };
        if raw.0.type_ == sys::YAML_STREAM_END_EVENT {
            return Ok(());
        }
        follows_document = raw.0.type_ == sys::YAML_DOCUMENT_END_EVENT;
        if let Some(event) = raw.event(&masked) {
            builder.event(event, position(raw.0.start_mark).0)?;
        }
    }
}

/// An initialized parser that borrows its input.
struct Parser<'a> {
    /// The parser points to itself, so it is allocated once and accessed only through this pointer.
    raw: *mut sys::yaml_parser_t,
    input: PhantomData<&'a str>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        let raw = Box::into_raw(Box::<sys::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: `raw` is valid for writes, and `text` outlives the parser. Initialization cannot fail, because the
        // library aborts if memory is exhausted.
        unsafe {
            let _ = sys::yaml_parser_initialize(raw);
            sys::yaml_parser_set_encoding(raw, sys::YAML_UTF8_ENCODING);
            sys::yaml_parser_set_input_string(raw, text.as_ptr(), text.len() as u64);
        }
        Self { raw, input: PhantomData }
    }

    /// Returns the next event, or `None` after an error.
    fn next(&mut self) -> Option<RawEvent> {
        let mut event = MaybeUninit::uninit();
        // SAFETY: the parser is initialized, and a successful call initializes the event.
        unsafe { sys::yaml_parser_parse(self.raw, event.as_mut_ptr()).ok.then(|| RawEvent(event.assume_init())) }
    }

    /// Describes the error that stopped the parser. `text` is its input.
    fn error(&self, text: &str, first_line: usize) -> SyntaxError {
        // SAFETY: the parser is initialized, and its messages are null or static C strings.
        let (parser, problem, context) = unsafe {
            let parser = &*self.raw;
            (parser, string(parser.problem.cast()), string(parser.context.cast()))
        };
        let at = if parser.error == sys::YAML_READER_ERROR {
            let offset = usize::try_from(parser.problem_offset).unwrap_or_default();
            let before = text.get(..offset).unwrap_or_default();
            (before.matches('\n').count(), before.chars().rev().take_while(|char| *char != '\n').count())
        } else {
            position(parser.problem_mark)
        };
        let context = context.as_deref().map(|context| (context, position(parser.context_mark)));
        SyntaxError::new(text, &problem.unwrap_or_default(), at, context, first_line)
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and it is not used again.
        unsafe {
            sys::yaml_parser_delete(self.raw);
            drop(Box::from_raw(self.raw.cast::<MaybeUninit<sys::yaml_parser_t>>()));
        }
    }
}

/// An event that the parser returned. It owns its strings.
struct RawEvent(sys::yaml_event_t);

impl RawEvent {
    /// Copies the event, unless it is irrelevant to the builder.
    fn event(&self, masked: &Masked<'_>) -> Option<Event> {
        let data = &self.0.data;
        // SAFETY: the type selects the active field of the union. Anchors and tags are null or C strings, and the value
        // of a scalar is a non-null pointer to `length` bytes.
        unsafe {
            Some(match self.0.type_ {
                sys::YAML_DOCUMENT_START_EVENT => Event::DocumentStart,
                sys::YAML_ALIAS_EVENT => Event::Alias(string(data.alias.anchor).unwrap_or_default()),
                sys::YAML_SEQUENCE_START_EVENT => Event::ListStart(string(data.sequence_start.anchor)),
                sys::YAML_MAPPING_START_EVENT => {
                    Event::MapStart { anchor: string(data.mapping_start.anchor), tag: string(data.mapping_start.tag) }
                }
                sys::YAML_SEQUENCE_END_EVENT | sys::YAML_MAPPING_END_EVENT => Event::End,
                sys::YAML_SCALAR_EVENT => {
                    let scalar = &data.scalar;
                    let length = usize::try_from(scalar.length).unwrap_or_default();
                    let text = String::from_utf8_lossy(std::slice::from_raw_parts(scalar.value, length));
                    Event::Scalar(Scalar {
                        text: masked.restore(&text, scalar.style == sys::YAML_DOUBLE_QUOTED_SCALAR_STYLE),
                        is_plain: scalar.style == sys::YAML_PLAIN_SCALAR_STYLE,
                        ends_in_flow_colon: masked.ends_in_colon(&text),
                        anchor: string(scalar.anchor),
                        tag: string(scalar.tag),
                    })
                }
                _ => return None,
            })
        }
    }
}

impl Drop for RawEvent {
    fn drop(&mut self) {
        // SAFETY: the parser initialized the event, and it is not used again.
        unsafe { sys::yaml_event_delete(&raw mut self.0) }
    }
}

/// Copies a C string.
///
/// # Safety
/// `pointer` must be null or point to a NUL-terminated string.
unsafe fn string(pointer: *const u8) -> Option<String> {
    // SAFETY: the caller guarantees the terminator.
    (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer.cast()) }.to_string_lossy().into_owned())
}

fn position(mark: sys::yaml_mark_t) -> Position {
    (usize::try_from(mark.line).unwrap_or_default(), usize::try_from(mark.column).unwrap_or_default())
}
