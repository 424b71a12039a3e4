//! The tokens of awk programs.

use super::value;
use crate::applets::format::escape;

const KEYWORDS: &str = "BEGIN END break continue delete do else exit for func function getline if in next nextfile print printf return while";
/// The operators and the punctuation. A symbol precedes its prefixes.
const SYMBOLS: &str =
    "**= ** += -= *= /= %= ^= == != <= >= !~ ++ -- && || >> { } ( ) [ ] ; , + - * / % ^ ! < > | ? : ~ $ =";

#[derive(Clone, PartialEq)]
pub(super) enum Token {
    Number(f64),
    Text(Vec<u8>),
    Regex(Vec<u8>),
    Name(String),
    /// A name that is directly followed by `(`.
    Call(String),
    /// A keyword, an operator, punctuation or a newline.
    Symbol(&'static str),
    End,
}

/// Returns the tokens of a program, each with its line number. The last one is [`Token::End`].
pub(super) fn tokens(source: &str) -> Result<Vec<(Token, usize)>, String> {
    let (mut rest, mut line) = (source.as_bytes(), 1);
    let mut tokens: Vec<(Token, usize)> = Vec::new();
    while let Some(&first) = rest.first() {
        let start = rest;
        let token =
            match rest {
                [b' ' | b'\t' | b'\r', after @ ..] | [b'\\', b'\n', after @ ..] | [b'\\', b'\r', b'\n', after @ ..] => {
                    rest = after;
                    None
                }
                [b'#', ..] => {
                    take_while(&mut rest, |byte| *byte != b'\n');
                    None
                }
                _ => {
                    let token = token(&mut rest, tokens.last().map(|(token, _)| token));
                    Some(token.ok_or_else(|| {
                        format!("line {line}: invalid or unterminated token at '{}'", char::from(first))
                    })?)
                }
            };
        tokens.extend(token.map(|token| (token, line)));
        line += start[..start.len() - rest.len()].iter().filter(|byte| **byte == b'\n').count();
    }
    tokens.push((Token::End, line));
    Ok(tokens)
}

fn take_while<'a>(rest: &mut &'a [u8], test: fn(&u8) -> bool) -> &'a [u8] {
    rest.split_off(..rest.iter().take_while(|byte| test(byte)).count()).unwrap_or_default()
}

fn token(rest: &mut &[u8], previous: Option<&Token>) -> Option<Token> {
    let follows_operand = previous.is_some_and(|token| match token {
        Token::Symbol(symbol) => matches!(*symbol, ")" | "]" | "$" | "++" | "--"),
        _ => true,
    });
    Some(match *rest {
        [b'"', ..] => Token::Text(unescape(delimited(rest)?, Origin::String)),
        [b'/', ..] if !follows_operand => Token::Regex(unescape(delimited(rest)?, Origin::Regex)),
        [b'0'..=b'9' | b'.', ..] => {
            let (number, after) = value::parse(rest)?;
            *rest = after;
            Token::Number(number)
        }
        [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..] => {
            let name = str::from_utf8(take_while(rest, |byte| byte.is_ascii_alphanumeric() || *byte == b'_')).ok()?;
            match KEYWORDS.split(' ').find(|keyword| *keyword == name) {
                Some(keyword) => Token::Symbol(keyword),
                None if rest.starts_with(b"(") => Token::Call(name.to_owned()),
                None => Token::Name(name.to_owned()),
            }
        }
        _ => {
            let symbol = SYMBOLS.split(' ').chain(["\n"]).find(|symbol| rest.starts_with(symbol.as_bytes()))?;
            *rest = &rest[symbol.len()..];
            Token::Symbol(match symbol {
                "**" => "^",
                "**=" => "^=",
                _ => symbol,
            })
        }
    })
}

/// Consumes a string or a regex, and returns the text between its delimiters.
fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let delimiter = *rest.split_off_first()?;
    // The start of the open bracket expression, in which a slash does not end a regex.
    let (mut at, mut bracket) = (0, None);
    loop {
        match *rest.get(at)? {
            b'\n' => return None,
            b'\\' => at += 1,
            b'[' if delimiter == b'/' && bracket.is_none() => bracket = Some(at),
            b']' if bracket.is_some_and(|start| crate::regex::closes_bracket(&rest[start + 1..at])) => bracket = None,
            byte if byte == delimiter && bracket.is_none() => return rest.split_off(..=at).map(|text| &text[..at]),
            _ => {}
        }
        at += 1;
    }
}

/// The place where a text with escapes is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    String,
    Regex,
    /// The option `-F`.
    Separator,
}

/// Expands escapes. As in busybox, an unknown escape loses its backslash only in a string or an assignment.
pub(super) fn unescape(mut text: &[u8], origin: Origin) -> Vec<u8> {
    let mut plain = Vec::new();
    while let Some(&byte) = text.split_off_first() {
        match (byte, text) {
            (b'\\', [b'"' | b'/', ..]) => {}
            (b'\\', [b'\n', after @ ..]) => text = after,
            (b'\\', [kept @ (b'\\' | b'b'), after @ ..]) if origin == Origin::Regex => {
                plain.extend([b'\\', *kept]);
                text = after;
            }
            (b'\\', _) => plain.extend(escape(&mut text).or((origin != Origin::String).then_some(byte))),
            _ => plain.push(byte),
        }
    }
    plain
}
