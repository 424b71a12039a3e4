//! Brace expansion, `{a,b}` and `{1..5}`. It depends on no variable, so the parser performs it.

use super::{Part, Word};

/// Maximum number of words that one word may expand to.
const MAX_WORDS: usize = 1_000_000;
const TOO_MANY: &str = "brace expansion yields more than 1000000 words: use a loop";

/// Returns the words that a word expands to.
pub(super) fn expand(word: Word) -> Result<Vec<Word>, &'static str> {
    if !word.iter().any(|part| matches!(part, Part::Literal(text) if text.contains('{'))) {
        return Ok(vec![word]);
    }
    // Each brace and comma becomes a part of its own.
    let mut parts = Word::new();
    for part in word {
        let Part::Literal(text) = &part else {
            parts.push(part);
            continue;
        };
        for piece in text.split_inclusive(['{', ',', '}']) {
            let (text, sign) = piece.split_at(piece.trim_end_matches(['{', ',', '}']).len());
            parts.extend(
                [text, sign].iter().filter(|text| !text.is_empty()).map(|text| Part::Literal((*text).to_owned())),
            );
        }
    }
    let (mut words, mut unexpanded) = (Vec::new(), vec![parts]);
    while let Some(word) = unexpanded.pop() {
        let Some((start, (end, members))) = (0..word.len()).find_map(|start| Some((start, members(&word, start)?)))
        else {
            words.push(word);
            continue;
        };
        unexpanded.extend(members.iter().rev().map(|member| [&word[..start], member, &word[end + 1..]].concat()));
        if words.len() + unexpanded.len() > MAX_WORDS {
            return Err(TOO_MANY);
        }
    }
    Ok(words)
}

/// Returns the position of the closing brace and the members, if a brace expression starts at `start`.
fn members(word: &[Part], start: usize) -> Option<(usize, Vec<Word>)> {
    let text = |at: usize| super::literal(&word[at..=at]);
    text(start).filter(|text| *text == "{")?;
    let (mut members, mut from, mut depth) = (Vec::new(), start + 1, 0);
    for at in start + 1..word.len() {
        match (text(at), depth) {
            (Some("}"), 0) if members.is_empty() => return Some((at, sequence(super::literal(&word[from..at])?)?)),
            (Some(sign @ ("," | "}")), 0) => {
                members.push(word[from..at].to_vec());
                from = at + 1;
                if sign == "}" {
                    return Some((at, members));
                }
            }
            (Some("{"), _) => depth += 1,
            (Some("}"), _) => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Expands `FIRST..LAST[..STEP]`, for numbers or letters.
fn sequence(text: &str) -> Option<Vec<Word>> {
    let (first, rest) = text.split_once("..")?;
    let (last, step) = rest.split_once("..").unwrap_or((rest, "1"));
    let step = step.parse::<i32>().ok()?.unsigned_abs().max(1);
    let is_letters = [first, last].iter().all(|end| matches!(end.as_bytes(), [letter] if letter.is_ascii_alphabetic()));
    let number = |end: &str| if is_letters { Some(i64::from(end.as_bytes()[0])) } else { end.parse().ok() };
    let (from, to) = (number(first)?, number(last)?);
    let is_padded = [first, last].iter().any(|end| end.len() > 1 && end.starts_with('0'));
    let width = if is_padded { first.len().max(last.len()) } else { 0 };
    let members = (0..=from.abs_diff(to)).step_by(step as usize).take(MAX_WORDS + 1).map(|offset| {
        let value = if from <= to { from.wrapping_add_unsigned(offset) } else { from.wrapping_sub_unsigned(offset) };
        vec![Part::Quoted(if is_letters { char::from(value as u8).into() } else { format!("{value:0width$}") })]
    });
    Some(members.collect())
}
