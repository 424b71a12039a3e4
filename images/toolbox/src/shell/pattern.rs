//! Glob patterns (`*`, `?`, `[a-z]`) and pathname expansion.

use std::ops::Range;
use std::path::Path;

use super::{bytes, system_path};

/// Returns whether the pattern matches the whole text. A backslash escapes the next character.
pub(crate) fn matches(pattern: &[char], text: &[char]) -> bool {
    let (mut p, mut t) = (0, 0);
    // Backtracking point: if the text after the last star does not match, retry one character later.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(p) == Some(&'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        let step = match (pattern.get(p), text.get(t)) {
            (None, None) => return true,
            (Some(_), Some(letter)) => match_one(&pattern[p..], *letter),
            _ => None,
        };
        match (step, retry) {
            (Some(length), _) => (p, t) = (p + length, t + 1),
            (None, Some((after_star, from))) if from < text.len() => {
                retry = Some((after_star, from + 1));
                (p, t) = (after_star, from + 1);
            }
            (None, _) => return false,
        }
    }
}

/// Returns the shortest matching prefix of the text.
pub(crate) fn shortest_prefix(pattern: &[char], text: &[char]) -> Option<Range<usize>> {
    (0..=text.len()).find(|end| matches(pattern, &text[..*end])).map(|end| 0..end)
}

/// Returns the longest matching prefix of the text.
pub(crate) fn longest_prefix(pattern: &[char], text: &[char]) -> Option<Range<usize>> {
    let max_length = if pattern.contains(&'*') { text.len() } else { text.len().min(pattern.len()) };
    (0..=max_length).rev().find(|end| matches(pattern, &text[..*end])).map(|end| 0..end)
}

/// Returns the shortest matching suffix of the text.
pub(crate) fn shortest_suffix(pattern: &[char], text: &[char]) -> Option<Range<usize>> {
    (0..=text.len()).rev().find(|start| matches(pattern, &text[*start..])).map(|start| start..text.len())
}

/// Returns the longest matching suffix of the text.
pub(crate) fn longest_suffix(pattern: &[char], text: &[char]) -> Option<Range<usize>> {
    (0..=text.len()).find(|start| matches(pattern, &text[*start..])).map(|start| start..text.len())
}

/// Returns the sorted paths that match. Wildcards match a leading dot only if `shows_hidden` is set.
pub(super) fn files(cwd: &Path, pattern: &str, shows_hidden: bool) -> Vec<String> {
    let mut found = vec![String::new()];
    for part in pattern.split_inclusive('/') {
        found = found.iter().flat_map(|base| entries(cwd, base, part, shows_hidden)).collect();
    }
    found.sort();
    found
}

/// Returns the entries of the directory `base` that match `part`. If that ends with a slash, they are directories.
fn entries(cwd: &Path, base: &str, part: &str, shows_hidden: bool) -> Vec<String> {
    let (part, slash) = part.split_at(part.trim_end_matches('/').len());
    if !has_wildcards(part) {
        let path = format!("{base}{}{slash}", unescaped(part));
        return if system_path(cwd, path.as_ref()).symlink_metadata().is_ok() { vec![path] } else { Vec::new() };
    }
    let Ok(entries) = std::fs::read_dir(system_path(cwd, base.as_ref())) else { return Vec::new() };
    let pattern: Vec<char> = part.chars().collect();
    let mut found = Vec::new();
    for entry in entries.flatten() {
        let name = bytes::from_path(entry.file_name());
        let is_hidden = name.starts_with('.') && !part.trim_start_matches('\\').starts_with('.') && !shows_hidden;
        if !is_hidden && matches(&pattern, &name.chars().collect::<Vec<_>>()) {
            let path = format!("{base}{name}{slash}");
            if slash.is_empty() || system_path(cwd, path.as_ref()).is_dir() {
                found.push(path);
            }
        }
    }
    found
}

/// Returns whether a pattern can match other texts than itself.
pub(super) fn has_wildcards(pattern: &str) -> bool {
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => drop(letters.next()),
            '*' | '?' => return true,
            '[' if letters.as_str().contains(']') => return true,
            _ => {}
        }
    }
    false
}

fn unescaped(pattern: &str) -> String {
    let mut text = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        text.extend(if letter == '\\' { letters.next() } else { Some(letter) });
    }
    text
}

/// Returns the length of the pattern's first element if that element matches the character.
fn match_one(pattern: &[char], letter: char) -> Option<usize> {
    match pattern {
        ['\\', escaped, ..] => (*escaped == letter).then_some(2),
        ['?', ..] => Some(1),
        ['[', ..] => match bracket(pattern, letter) {
            Some((length, is_in)) => is_in.then_some(length),
            // An unclosed bracket is a literal.
            None => (letter == '[').then_some(1),
        },
        [literal, ..] => (*literal == letter).then_some(1),
        [] => None,
    }
}

/// Returns the length of a bracket expression and whether it matches the character, or `None` if it is unclosed.
fn bracket(pattern: &[char], letter: char) -> Option<(usize, bool)> {
    let is_negated = matches!(pattern.get(1), Some('!' | '^'));
    let first = if is_negated { 2 } else { 1 };
    let mut at = first;
    let mut is_in = false;
    loop {
        let mut low = *pattern.get(at)?;
        if low == ']' && at > first {
            return Some((at + 1, is_in != is_negated));
        }
        if low == '[' && pattern.get(at + 1) == Some(&':') {
            let end = (at + 2..pattern.len()).find(|end| pattern[*end..].starts_with(&[':', ']']))?;
            let class: String = pattern[at + 2..end].iter().collect();
            is_in |= is_of_class(&class, letter);
            at = end + 2;
            continue;
        }
        if low == '\\' {
            at += 1;
            low = *pattern.get(at)?;
        }
        let mut high = low;
        if pattern.get(at + 1) == Some(&'-') && pattern.get(at + 2).is_some_and(|end| *end != ']') {
            at += 2;
            at += usize::from(pattern[at] == '\\');
            high = *pattern.get(at)?;
        }
        is_in |= (low..=high).contains(&letter);
        at += 1;
    }
}

/// Returns whether a character belongs to a class such as `[:alpha:]`.
pub(crate) fn is_of_class(class: &str, letter: char) -> bool {
    match class {
        "alpha" => letter.is_alphabetic(),
        "digit" => letter.is_ascii_digit(),
        "alnum" => letter.is_alphanumeric(),
        "upper" => letter.is_uppercase(),
        "lower" => letter.is_lowercase(),
        "space" => letter.is_whitespace(),
        "blank" => matches!(letter, ' ' | '\t'),
        "punct" => letter.is_ascii_punctuation(),
        "xdigit" => letter.is_ascii_hexdigit(),
        "cntrl" => letter.is_control(),
        "print" => !letter.is_control(),
        "graph" => !letter.is_control() && !letter.is_whitespace(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_posix() {
        let cases = [
            ("*", "", true),
            ("a*c", "abbc", true),
            ("a*c", "abbd", false),
            ("?", "", false),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[]]", "]", true),
            ("[[:digit:]]*", "7up", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("[", "[", true),
            ("*.tar.*", "x.tar.gz", true),
        ];
        for (pattern, text, expected) in cases {
            let pattern_letters: Vec<char> = pattern.chars().collect();
            let text_letters: Vec<char> = text.chars().collect();
            assert_eq!(matches(&pattern_letters, &text_letters), expected, "{pattern} on {text}");
        }
    }
}
