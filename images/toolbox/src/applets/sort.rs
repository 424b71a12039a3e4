//! `sort`.

use std::cmp::Ordering;

use super::context::{about, chomp, read_line, write_line};
use super::date::MONTHS;
use super::format::leading_number;
use super::{Context, Status};
use crate::cmdline;

/// The flags that select an order. A key can have its own.
const ORDER_FLAGS: &str = "bdfghiMnrV";

/// A part of a line to compare. Fields and characters count from 1, and character 0 is the end of a field.
struct Key {
    start: (usize, usize),
    end: Option<(usize, usize)>,
    flags: String,
}

/// `sort [-bdfghiMnrVcsuz] [-k KEY]… [-t CHAR] [-o FILE] [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    sort(context).map_err(|failure| failure.with_status(2))
}

fn sort(context: &Context<'_>) -> Status {
    let long = [("reverse", 'r'), ("unique", 'u'), ("numeric-sort", 'n'), ("version-sort", 'V'), ("key", 'k')];
    let options = cmdline::parse(context.operands(), "bdfghiMnrVcsuzk:t:o:", &long)?;
    let flags: String = ORDER_FLAGS.matches(|flag: char| options.has(&flag.to_string())).collect();
    let mut keys = Vec::new();
    for text in options.values("k").chain((!options.has("k")).then_some("1")) {
        keys.push(
            Key::parse(text, &flags)
                .ok_or_else(|| format!("-k {text}: use FIELD[.CHAR][FLAGS][,FIELD[.CHAR][FLAGS]]"))?,
        );
    }
    let separator = match options.value("t").map(str::as_bytes) {
        None => None,
        Some([byte]) => Some(*byte),
        Some(_) => return Err("-t: the separator must be one character".into()),
    };
    let terminator = if options.has("z") { 0 } else { b'\n' };
    let mut lines = Vec::new();
    for name in options.inputs() {
        let mut input = context.open(name).map_err(about(name))?;
        while let Some(line) = read_line(&mut input, terminator)? {
            lines.push(chomp(&line, terminator).to_vec());
        }
    }
    let (breaks_ties, reverses, is_unique) = (!options.has("s"), options.has("r"), options.has("u"));
    let by_keys = |a: &[u8], b: &[u8]| keys.iter().map(|key| key.compare(a, b, separator)).find(|order| order.is_ne());
    let compare = |a: &Vec<u8>, b: &Vec<u8>| {
        by_keys(a, b).or(breaks_ties.then(|| if reverses { b.cmp(a) } else { a.cmp(b) })).unwrap_or(Ordering::Equal)
    };
    if options.has("c") {
        let is_disorder = |order: Ordering| order.is_gt() || (is_unique && order.is_eq());
        let disorder = lines.windows(2).position(|pair| is_disorder(compare(&pair[0], &pair[1])));
        disorder.inspect(|index| context.print_error(format_args!("check line {}", index + 1)));
        return Ok(i32::from(disorder.is_some()));
    }
    let mut lines = sorted(lines, &compare);
    lines.dedup_by(|a, b| is_unique && by_keys(a, b).is_none());
    let name = options.value("o").unwrap_or("-");
    let mut output = context.create(name).map_err(about(name))?;
    for batch in lines.chunks(256) {
        write_line(&mut output, &batch.join(&terminator), terminator)?;
    }
    Ok(0)
}

/// Sorts stably. It sorts indices, so that the module contains the algorithm once for all types.
pub(super) fn sorted<T>(items: Vec<T>, compare: &dyn Fn(&T, &T) -> Ordering) -> Vec<T> {
    fn order(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
        let mut indices: Vec<usize> = (0..count).collect();
        indices.sort_by(|a, b| compare(*a, *b));
        indices
    }
    let indices = order(items.len(), &|a, b| compare(&items[a], &items[b]));
    let mut items: Vec<Option<T>> = items.into_iter().map(Some).collect();
    indices.into_iter().filter_map(|index| items[index].take()).collect()
}

impl Key {
    fn parse(text: &str, default_flags: &str) -> Option<Key> {
        let mut flags = String::new();
        let mut position = |text: &str, default: usize| {
            let numbers = text.trim_end_matches(|flag| ORDER_FLAGS.contains(flag));
            flags += &text[numbers.len()..];
            let (field, letter) =
                numbers.split_once('.').map_or((numbers, Ok(default)), |(field, letter)| (field, letter.parse()));
            Some((field.parse().ok().filter(|field| *field > 0)?, letter.ok().filter(|letter| *letter >= default)?))
        };
        let (start, end) = match text.split_once(',') {
            Some((start, end)) => (position(start, 1)?, Some(position(end, 0)?)),
            None => (position(text, 1)?, None),
        };
        Some(Key { start, end, flags: if flags.is_empty() { default_flags.to_owned() } else { flags } })
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.as_bytes().contains(&flag)
    }

    fn text<'l>(&self, line: &'l [u8], separator: Option<u8>) -> &'l [u8] {
        let skip = |at: usize, test: &dyn Fn(&u8) -> bool| at + line[at..].iter().take_while(|byte| test(byte)).count();
        let field_end = |at| match separator {
            Some(separator) => skip(at, &|byte| *byte != separator),
            None => skip(skip(at, &u8::is_ascii_whitespace), &|byte| !byte.is_ascii_whitespace()),
        };
        let field_start = |field: usize| {
            let next = |at, _| line.len().min(field_end(at) + usize::from(separator.is_some()));
            let at = (1..field.min(line.len() + 2)).fold(0, next);
            if self.has(b'b') { skip(at, &|byte| byte.is_ascii_whitespace() && Some(*byte) != separator) } else { at }
        };
        let end = match self.end {
            None => line.len(),
            Some((field, 0)) => field_end(field_start(field)),
            Some((field, letter)) => line.len().min(field_start(field).saturating_add(letter)),
        };
        line.get(field_start(self.start.0).saturating_add(self.start.1 - 1)..end).unwrap_or_default()
    }

    fn compare(&self, a: &[u8], b: &[u8], separator: Option<u8>) -> Ordering {
        let (a, b) = (self.text(a, separator), self.text(b, separator));
        let order = if self.has(b'n') || self.has(b'g') || self.has(b'h') || self.has(b'M') {
            self.number(a).partial_cmp(&self.number(b)).unwrap_or(Ordering::Equal)
        } else if self.has(b'V') {
            compare_versions(a, b)
        } else if self.has(b'f') || self.has(b'd') || self.has(b'i') {
            self.simplified(a).cmp(&self.simplified(b))
        } else {
            a.cmp(b)
        };
        if self.has(b'r') { order.reverse() } else { order }
    }

    fn number(&self, text: &[u8]) -> f64 {
        if self.has(b'M') {
            let is_month = |month: &&str| {
                text.trim_ascii_start().get(..3).is_some_and(|start| start.eq_ignore_ascii_case(&month.as_bytes()[..3]))
            };
            return MONTHS.iter().position(is_month).map_or(-1.0, |index| index as f64);
        }
        let Some((number, rest)) = leading_number(text) else {
            return if self.has(b'g') { f64::NEG_INFINITY } else { 0.0 };
        };
        let unit = rest.first().filter(|_| self.has(b'h')).map(u8::to_ascii_uppercase);
        b"KMGTPE"
            .iter()
            .position(|known| Some(*known) == unit)
            .map_or(number, |power| number * (1024_u64 << (10 * power)) as f64)
    }

    fn simplified(&self, text: &[u8]) -> Vec<u8> {
        let is_kept = |byte: &&u8| {
            (!self.has(b'd') || byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace())
                && (!self.has(b'i') || matches!(byte, b' '..=b'~'))
        };
        text.iter().filter(is_kept).map(|byte| if self.has(b'f') { byte.to_ascii_uppercase() } else { *byte }).collect()
    }
}

/// Compares texts whose runs of digits count as numbers, so that `1.9` precedes `1.10`.
pub(super) fn compare_versions(mut a: &[u8], mut b: &[u8]) -> Ordering {
    /// Consumes a number or one other byte. A number ranks like the digit 0, then by its length and its digits.
    fn token<'t>(text: &mut &'t [u8]) -> Option<(u8, usize, &'t [u8])> {
        let length = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if length == 0 {
            return text.split_off_first().map(|byte| (*byte, 0, &[][..]));
        }
        let digits = text.split_off(..length)?;
        let digits = &digits[digits.iter().take_while(|digit| **digit == b'0').count()..];
        Some((b'0', digits.len(), digits))
    }
    loop {
        match (token(&mut a), token(&mut b)) {
            (Some(left), Some(right)) if left == right => {}
            (left, right) => return left.cmp(&right),
        }
    }
}
