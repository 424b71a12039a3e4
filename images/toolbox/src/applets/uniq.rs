//! `uniq`.

use super::context::{about, chomp, read_line, write_line};
use super::{Context, Status};
use crate::cmdline;

/// `uniq [-cdui] [-f FIELDS] [-s CHARS] [-w CHARS] [INPUT [OUTPUT]]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "cduif:s:w:", &[("count", 'c')])?.at_most(2)?;
    let (fields, skipped) = (options.number("f")?.unwrap_or(0), options.number("s")?.unwrap_or(0));
    let width = options.number("w")?.unwrap_or(usize::MAX);
    let key = |line: &[u8]| {
        let mut rest = line;
        for _ in 0..fields.min(line.len()) {
            rest = rest.trim_ascii_start();
            rest = &rest[rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len())..];
        }
        let key = rest.iter().skip(skipped).take(width);
        key.map(|byte| if options.has("i") { byte.to_ascii_lowercase() } else { *byte }).collect::<Vec<u8>>()
    };
    let (from, to) = (options.inputs()[0], options.operands.get(1).unwrap_or(&"-"));
    let mut input = context.open(from).map_err(about(from))?;
    let mut output = context.create(to).map_err(about(to))?;
    let mut next = read_line(&mut input, b'\n')?;
    while let Some(line) = next.take() {
        let (line, mut count) = (chomp(&line, b'\n'), 0_u64);
        while count == 0 || next.as_ref().is_some_and(|next| key(chomp(next, b'\n')) == key(line)) {
            count += 1;
            next = read_line(&mut input, b'\n')?;
        }
        if !options.has(if count == 1 { "d" } else { "u" }) {
            let prefix = if options.has("c") { format!("{count:7} ") } else { String::new() };
            write_line(&mut output, &[prefix.as_bytes(), line].concat(), b'\n')?;
        }
    }
    Ok(0)
}
