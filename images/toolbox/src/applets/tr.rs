//! `tr`.

use std::io::Write;

use super::context::for_each_chunk;
use super::format::escape;
use super::{Context, Status};
use crate::cmdline;
use crate::regex;

/// `tr [-cds] SET1 [SET2]`. As in busybox, the sets consist of bytes.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options =
        cmdline::parse(context.operands(), "+cCds", &[("delete", 'd'), ("squeeze-repeats", 's')])?.at_most(2)?;
    let mut first = set(options.required()?[0])?;
    let second = set(options.operands.get(1).unwrap_or(&""))?;
    if second.is_empty() && !options.has_any("ds") {
        return Err("needs a second set, or -d or -s".into());
    }
    if options.has_any("cC") {
        first = (0..=u8::MAX).filter(|byte| !first.contains(byte)).collect();
    }
    let mut table: Vec<Option<u8>> = (0..=u8::MAX).map(Some).collect();
    for (index, byte) in first.iter().enumerate() {
        // If the second set is shorter, its last character is repeated.
        table[usize::from(*byte)] = (!options.has("d")).then(|| *second.get(index).or(second.last()).unwrap_or(byte));
    }
    let squeezed = match options.has("s") {
        true if second.is_empty() => &first[..],
        true => &second,
        false => &[],
    };
    let mut last = None;
    for_each_chunk(&mut context.input.clone(), &mut |chunk| {
        let translated = chunk.iter().filter_map(|byte| table[usize::from(*byte)]);
        let text: Vec<u8> =
            translated.filter(|byte| last.replace(*byte) != Some(*byte) || !squeezed.contains(byte)).collect();
        Ok(context.output.write_all(&text)?)
    })?;
    Ok(0)
}

/// Expands a set such as `a-z`, `[:upper:]` or `\n` into its bytes.
fn set(text: &str) -> Result<Vec<u8>, String> {
    let (mut rest, mut set) = (text.as_bytes(), Vec::new());
    loop {
        if let Some(after) = rest.strip_prefix(b"[:")
            && let Some(end) = after.windows(2).position(|pair| pair == b":]")
        {
            set.extend((0..128).filter(regex::class(&after[..end]).ok_or_else(|| format!("{text}: unknown class"))?));
            rest = &after[end + 2..];
            continue;
        }
        match rest {
            [b'[', b'=', byte, b'=', b']', after @ ..] => {
                set.push(*byte);
                rest = after;
                continue;
            }
            [b'[', _, b'*', b']' | b'0'..=b'9', ..] => return Err(format!("{text}: [CHAR*COUNT] is not supported")),
            _ => {}
        }
        let Some(low) = member(&mut rest) else { return Ok(set) };
        let high =
            if matches!(rest, [b'-', _, ..]) { rest.split_off_first().and_then(|_| member(&mut rest)) } else { None };
        set.extend(low..=high.unwrap_or(low));
    }
}

/// Consumes a byte, which may be escaped.
fn member(rest: &mut &[u8]) -> Option<u8> {
    match rest.split_off_first()? {
        b'\\' if rest.starts_with(b"-") => rest.split_off_first().copied(),
        b'\\' => escape(rest).or(Some(b'\\')),
        byte => Some(*byte),
    }
}
