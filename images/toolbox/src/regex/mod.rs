//! POSIX regular expressions on bytes.
//!
//! The regex crates prefer the first alternative to the longest one and have no back-references, so `sed` and `awk`
//! would give other results with them than on Linux. `.` and bracket expressions match a UTF-8 sequence or any other
//! single byte. Classes and case folding cover ASCII, as in the C locale.

mod parse;
mod search;

use std::ops::Range;

/// The dialect of a pattern.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Syntax {
    #[default]
    Basic,
    Extended,
    /// A literal string.
    Fixed,
}

/// The options for compiling a pattern.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub(crate) syntax: Syntax,
    pub(crate) ignores_case: bool,
    /// Whether a match must not be adjacent to a letter, a digit or an underscore.
    pub(crate) is_whole_word: bool,
    /// Whether a match must cover the whole text.
    pub(crate) is_whole_text: bool,
}

/// A condition on the position between two characters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Anchor {
    Start,
    End,
    WordBoundary,
    NoWordBoundary,
    WordStart,
    WordEnd,
    NoWordBefore,
    NoWordAfter,
}

/// An instruction of a compiled pattern. Jumps are relative, so that a repetition can copy instructions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Instruction {
    Byte(u8),
    Any,
    /// Matches a character of the set with this index.
    Set(usize),
    Anchor(Anchor),
    /// Stores the position in a slot.
    Save(usize),
    /// Fails if the position equals that in a slot. This ends a loop whose body matches the empty string.
    Progress(usize),
    BackReference(usize),
    /// Continues with the next instruction, and later tries the one at this distance.
    Split(isize),
    Jump(isize),
    Match,
}

/// A bracket expression.
struct Set {
    ranges: Vec<(u32, u32)>,
    is_negated: bool,
}

/// A compiled pattern.
pub(crate) struct Regex {
    program: Vec<Instruction>,
    sets: Vec<Set>,
    /// Number of parenthesized groups.
    pub(crate) groups: usize,
    /// Number of positions that a search stores: the start and end of the groups 0 to 9, then one for each loop.
    slots: usize,
    ignores_case: bool,
    has_back_references: bool,
}

/// Number of slots for the groups 0 to 9. No applet can refer to later groups.
const GROUP_SLOTS: usize = 20;
/// The value of a slot whose group did not take part in the match.
const UNSET: usize = usize::MAX;

/// The positions of a match and its groups.
pub(crate) struct Captures([usize; GROUP_SLOTS]);

impl Captures {
    /// Returns the range of the whole match.
    pub(crate) fn range(&self) -> Range<usize> {
        self.0[0]..self.0[1]
    }

    /// Returns the text of a group from 0 to 9, which is empty if the group did not take part in the match.
    pub(crate) fn group<'t>(&self, number: usize, text: &'t [u8]) -> &'t [u8] {
        text.get(self.0[2 * number]..self.0[2 * number + 1]).unwrap_or_default()
    }
}

impl Regex {
    /// Compiles a pattern with default options.
    pub(crate) fn new(pattern: &[u8], syntax: Syntax) -> Result<Regex, String> {
        Regex::with_options(pattern, Options { syntax, ..Options::default() })
    }

    /// Compiles a pattern.
    pub(crate) fn with_options(pattern: &[u8], options: Options) -> Result<Regex, String> {
        parse::compile(pattern, options)
            .map_err(|cause| format!("bad regex '{}': {cause}", String::from_utf8_lossy(pattern)))
    }

    /// Returns whether the pattern matches anywhere in the text.
    pub(crate) fn is_match(&self, text: &[u8]) -> bool {
        search::find(self, text, 0, false).is_some()
    }

    /// Returns the longest of the leftmost matches that start at or after `from`.
    pub(crate) fn find(&self, text: &[u8], from: usize) -> Option<Captures> {
        search::find(self, text, from, true)
    }

    /// Returns the successive matches. An empty match directly after another match does not count.
    pub(crate) fn find_all(&self, text: &[u8]) -> impl Iterator<Item = Captures> {
        let (mut from, mut last_end) = (0, None);
        std::iter::from_fn(move || {
            loop {
                let found = self.find(text, from)?;
                let Range { start, end } = found.range();
                from = if start == end { end + decode(&text[end..]).map_or(1, |(_, length)| length) } else { end };
                if last_end.replace(end) != Some(end) {
                    return Some(found);
                }
            }
        })
    }
}

/// Returns the code and the length of the first character. A byte that is not valid UTF-8 is its own character.
fn decode(text: &[u8]) -> Option<(u32, usize)> {
    let first = *text.first()?;
    let length = (first.leading_ones() as usize).max(1);
    let letter = text.get(..length).and_then(|bytes| str::from_utf8(bytes).ok()?.chars().next());
    Some(letter.map_or((u32::from(first), 1), |letter| (u32::from(letter), length)))
}

/// Returns the test for a class such as `alpha`.
pub(crate) fn class(name: &[u8]) -> Option<fn(&u8) -> bool> {
    Some(match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte| matches!(byte, b' ' | b'\t'),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte| matches!(byte, b' '..=b'~'),
        b"punct" => u8::is_ascii_punctuation,
        b"space" => |byte| matches!(byte, b' ' | b'\t'..=b'\r'),
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return None,
    })
}

fn is_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}

/// Returns whether a `]` after these members ends a bracket expression.
pub(crate) fn closes_bracket(members: &[u8]) -> bool {
    let last_part = members.rsplit(|byte| *byte == b']').next().unwrap_or_default();
    let ends_class = members.ends_with(b":") && last_part.windows(2).any(|pair| pair == b"[:");
    !matches!(members, b"" | b"^") && !ends_class
}
