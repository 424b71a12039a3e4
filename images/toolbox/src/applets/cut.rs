//! `cut`.

use std::ops::RangeInclusive;

use super::context::{chomp, write_line};
use super::{Context, Status};
use crate::cmdline::{self, FLAG};

/// `cut {-f LIST [-d CHAR] [-O TEXT] [-s] | -c LIST | -b LIST} [--complement] [FILE…]`. As in busybox, `-c` counts bytes.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("delimiter", 'd'), ("fields", 'f'), ("output-delimiter", 'O'), ("complement", FLAG)];
    let options = cmdline::parse(context.operands(), "f:d:c:b:O:s", &long)?;
    let list = match (options.value("f"), options.value("c").or(options.value("b"))) {
        (Some(list), None) => ranges(list)?,
        (None, Some(list)) if !options.has_any("dsO") => ranges(list)?,
        _ => return Err("usage: cut {-f LIST [-d CHAR] | -c LIST} [FILE…]".into()),
    };
    let &[delimiter] = options.value("d").unwrap_or("\t").as_bytes() else {
        return Err("-d: the delimiter must be one character".into());
    };
    let separator = options.value("O").map_or(vec![delimiter], |text| text.as_bytes().to_vec());
    let inverts = options.has("complement");
    let is_chosen = |index: usize| list.iter().any(|range| range.contains(&(index + 1))) != inverts;
    if delimiter == b'\n' {
        return Err("-d: a newline cannot separate fields; use sed -n to select lines".into());
    }
    context.for_each_line(options.inputs(), b'\n', &mut |context, line| {
        let line = chomp(line, b'\n');
        let cut = if !options.has("f") {
            line.iter().enumerate().filter(|(index, _)| is_chosen(*index)).map(|(_, byte)| *byte).collect()
        } else if line.contains(&delimiter) {
            let fields = line.split(|byte| *byte == delimiter).enumerate().filter(|(index, _)| is_chosen(*index));
            fields.map(|(_, field)| field).collect::<Vec<_>>().join(&separator[..])
        } else if options.has("s") {
            return Ok(());
        } else {
            line.to_vec()
        };
        Ok(write_line(&mut context.output, &cut, b'\n')?)
    })
}

/// Parses a list of ranges such as `1,3-5,7-`.
fn ranges(list: &str) -> Result<Vec<RangeInclusive<usize>>, String> {
    let number = |text: &str, default: usize| match text {
        "" => Some(default),
        text => text.parse().ok().filter(|number| *number > 0),
    };
    list.split(',')
        .map(|part| {
            let (first, last) = match part.split_once('-') {
                Some((first, last)) => (number(first, 1), number(last, usize::MAX)),
                None => (number(part, 0), number(part, 0)),
            };
            first
                .zip(last)
                .filter(|(first, last)| first <= last && !matches!(part, "" | "-"))
                .map(|(first, last)| first..=last)
        })
        .map(|range| range.ok_or_else(|| format!("invalid list '{list}'")))
        .collect()
}
