//! Keys and certificates. Whatever their form in a file, they are converted to the strict PEM that every parser accepts.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::text::decode_pasted;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const LINE_LENGTH: usize = 64;

/// The tags of DER (X.690).
const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const OCTET_STRING: u8 = 4;
const SEQUENCE: u8 = 0x30;

/// A key or a certificate. Its `Display` form is strict PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Block {
    label: String,
    /// The base64 text. It is not validated, so that the caller's parser reports a damaged block.
    body: String,
}

impl Block {
    /// Creates a block from its label, such as `CERTIFICATE`, and its content.
    pub fn new(label: &str, der: &[u8]) -> Self {
        Self { label: label.to_owned(), body: BASE64_STANDARD.encode(der) }
    }

    /// Returns the label, such as `CERTIFICATE`.
    pub fn label(&self) -> &str {
        &self.label
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{BEGIN}{}{DASHES}", self.label)?;
        for line in self.body.as_bytes().chunks(LINE_LENGTH) {
            writeln!(f, "{}", String::from_utf8_lossy(line))?;
        }
        writeln!(f, "{END}{}{DASHES}", self.label)
    }
}

/// Encodes one block.
pub fn encode(label: &str, der: &[u8]) -> String {
    Block::new(label, der).to_string()
}

/// Returns the [`blocks`] of a file as strict PEM, which is empty if there are none.
pub fn normalize(bytes: &[u8]) -> String {
    blocks(bytes).iter().map(Block::to_string).collect()
}

/// Returns the keys and certificates in a file.
///
/// The file may be DER, PEM, or one of them in base64 as in a Secret. PEM may be in any encoding that
/// [`decode_pasted`] accepts, surrounded by other text, indented, quoted in an email or joined into one line.
pub fn blocks(bytes: &[u8]) -> Vec<Block> {
    let unwrapped = || {
        let digits: String = decode_pasted(bytes).ok()?.split_whitespace().collect();
        find_blocks(&BASE64_STANDARD.decode(digits).ok()?)
    };
    find_blocks(bytes).or_else(unwrapped).unwrap_or_default()
}

fn find_blocks(bytes: &[u8]) -> Option<Vec<Block>> {
    if let Some(label) = der_label(bytes) {
        return Some(vec![Block::new(label, bytes)]);
    }

    let text = decode_pasted(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    // A certificate that is commented out must not be trusted.
    let text: String = text.split_inclusive('\n').filter(|line| !is_commented_out(line)).chain(["\n"]).collect();
    let text = format!("\n{text}");

    // Each pair is the text before a header and the text after it.
    let pairs = || text.split(BEGIN).zip(text.split(BEGIN).skip(1));
    // Strict parsers ignore a header that does not start its line, so any text before it may be meant to disable it.
    let has_strict = pairs().any(|(before, after)| before.ends_with('\n') && is_strict(after));
    let enabled = pairs().filter(|(before, _)| before.ends_with('\n') || (!has_strict && is_layout(before)));
    let parsed: Vec<(Block, bool)> = enabled
        .filter_map(|(_, after)| {
            let after = unescape(after);
            Some((parse_block(&after)?, is_line_ended_by_dashes(&after) && !first_line(&after).contains(END)))
        })
        .collect();

    // Prose that mentions a header is not a damaged block.
    let is_intact = |block: &Block| !block.body.is_empty() && BASE64_STANDARD.decode(&block.body).is_ok();
    let has_intact = parsed.iter().any(|(block, _)| is_intact(block));
    let kept = parsed.into_iter().filter(|(block, has_own_line)| *has_own_line || !has_intact || is_intact(block));
    let blocks: Vec<Block> = kept.map(|(block, _)| block).collect();
    (!blocks.is_empty()).then_some(blocks)
}

/// Restores the line breaks of a string from JSON.
fn unescape(text: &str) -> String {
    text.replace("\\r", "").replace("\\n", "\n")
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn is_line_ended_by_dashes(text: &str) -> bool {
    first_line(text).trim_end().ends_with(DASHES)
}

/// Returns whether the text that follows [`BEGIN`] has the lines that Go's `encoding/pem` requires.
fn is_strict(text: &str) -> bool {
    let footer = text.split_once("\n-----END ").map(|(_, footer)| footer);
    is_line_ended_by_dashes(text)
        && footer.is_some_and(|footer| footer.contains('\n') && is_line_ended_by_dashes(footer))
}

/// Returns whether the text before a header ends in indentation, an email's quoting, the start of a string or the
/// footer of another block.
fn is_layout(before: &str) -> bool {
    let before = unescape(before);
    let line = before.rsplit('\n').next().unwrap_or_default().trim_end_matches([' ', '>']);
    line.is_empty() || line.ends_with('"') || (line.contains(END) && line.ends_with(DASHES))
}

fn is_commented_out(line: &str) -> bool {
    line.contains(BEGIN) && ["#", ";", "//"].iter().any(|mark| line.trim_start().starts_with(mark))
}

/// Parses the text that follows [`BEGIN`].
fn parse_block(text: &str) -> Option<Block> {
    let (label, rest) = text.split_once(DASHES).filter(|(label, _)| !label.contains('\n'))?;
    let body = match rest.split_once(END) {
        Some((body, _)) => body.replace(|char: char| char.is_whitespace() || char == '>', ""),
        // Invalid base64 makes parsers reject a block that is cut short.
        None => "?".to_owned(),
    };
    Some(Block { label: label.trim().to_owned(), body })
}

/// Returns the label for a file that is a key or a certificate in DER. The types of the first two fields identify it.
fn der_label(bytes: &[u8]) -> Option<&'static str> {
    let (SEQUENCE, fields, []) = split_value(bytes)? else { return None };
    let (first, _, rest) = split_value(fields)?;
    let (second, ..) = split_value(rest)?;

    match (first, second) {
        (SEQUENCE, SEQUENCE) => Some("CERTIFICATE"),
        (SEQUENCE, BIT_STRING) => Some("PUBLIC KEY"),
        (SEQUENCE, OCTET_STRING) => Some("ENCRYPTED PRIVATE KEY"),
        (INTEGER, SEQUENCE) => Some("PRIVATE KEY"),
        (INTEGER, INTEGER) => Some("RSA PRIVATE KEY"),
        (INTEGER, OCTET_STRING) => Some("EC PRIVATE KEY"),
        _ => None,
    }
}

/// Returns the tag and the content of the first value in DER, and the bytes that follow it.
fn split_value(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (tag, length, rest) = match bytes {
        [tag, length @ ..=0x7f, rest @ ..] | [tag, 0x81, length, rest @ ..] => (tag, u16::from(*length), rest),
        [tag, 0x82, high, low, rest @ ..] => (tag, u16::from_be_bytes([*high, *low]), rest),
        _ => return None,
    };
    let (content, after) = rest.split_at_checked(length.into())?;
    Some((*tag, content, after))
}
