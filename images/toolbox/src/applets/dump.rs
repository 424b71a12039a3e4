//! `od`, `hexdump` and `xxd`.

use std::io::{self, Read, Write};

use super::context::{about, for_each_chunk, read_up_to};
use super::format::{Directive, escape, escape_letter};
use super::{Context, Failure, Status};
use crate::cmdline::{self, Parsed};
use crate::regex::{Regex, Syntax};

/// Maximum number of bytes in a row.
const MAX_ROW: usize = 4096;

/// The bytes to dump.
struct Rows {
    input: Box<dyn Read>,
    offset: u64,
}

impl Rows {
    /// Concatenates the operands and applies the options that skip bytes and limit the length.
    fn open(context: &Context<'_>, options: &Parsed<'_>, skip: &str, length: &str) -> Result<Rows, Failure> {
        let mut input: Box<dyn Read> = Box::new(io::empty());
        for name in options.inputs() {
            input = Box::new(input.chain(context.open(name).map_err(about(name))?));
        }
        let number = |option| options.value(option).map(count).transpose();
        let offset = number(skip)?.unwrap_or(0);
        context.copy(&mut (&mut input).take(offset), &mut io::sink())?;
        Ok(Rows { input: Box::new(input.take(number(length)?.unwrap_or(u64::MAX))), offset })
    }

    /// Prints each row as `format` returns it for an offset and bytes. With `folds`, a `*` replaces repeated rows.
    fn print(
        &mut self,
        context: &Context<'_>,
        width: usize,
        folds: bool,
        format: &dyn Fn(u64, &[u8]) -> Vec<u8>,
    ) -> Result<(), Failure> {
        if !(1..=MAX_ROW).contains(&width) {
            return Err(format!("a row must have 1 to {MAX_ROW} bytes").into());
        }
        let (mut last, mut is_folded) = (Vec::new(), false);
        loop {
            let row = read_up_to(&mut self.input, width as u64)?;
            if row.is_empty() {
                return Ok(());
            }
            let was_folded = std::mem::replace(&mut is_folded, folds && row == last);
            if !is_folded {
                context.output.clone().write_all(&format(self.offset, &row))?;
            } else if !was_folded {
                context.print("*")?;
            }
            self.offset += row.len() as u64;
            last = row;
        }
    }
}

fn count(text: &str) -> Result<u64, String> {
    text.strip_prefix("0x")
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .map_or_else(|| cmdline::size(text), Ok)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn hex(bytes: &[u8], prefix: &str) -> String {
    bytes.iter().map(|byte| format!("{prefix}{byte:02x}")).collect()
}

fn printable(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' }).collect()
}

/// `od [-bcdosxv] [-t {c|d|o|u|x}[SIZE]] [-A {d|o|x|n}] [-j SKIP] [-N LENGTH] [-w[WIDTH]] [FILE…]`.
pub(super) fn od(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "bcdosxvt:A:j:N:w::", &[])?;
    let mut types = Vec::new();
    for (option, value) in &options.items {
        let short = ["b", "c", "d", "o", "s", "x"].iter().position(|known| known == option);
        let text = short.map(|index| ["o1", "c", "u2", "o2", "d2", "x2"][index]).or(value.filter(|_| option == "t"));
        types.extend(match text.map(str::as_bytes) {
            None => None,
            Some(b"c") => Some((b'c', 1)),
            Some([kind @ (b'd' | b'o' | b'u' | b'x'), size @ ..]) => Some(match size {
                b"1" | b"C" => (*kind, 1),
                b"2" | b"S" => (*kind, 2),
                b"4" | b"I" | b"" => (*kind, 4),
                b"8" | b"L" => (*kind, 8),
                _ => return Err("-t: the size must be 1, 2, 4 or 8".into()),
            }),
            Some(_) => return Err("-t: the type must be c, d, o, u or x".into()),
        });
    }
    if types.is_empty() {
        types.push((b'o', 2));
    }
    let address = |offset: u64| match options.value("A") {
        None | Some("o") => Some(format!("{offset:07o}")),
        Some("d") => Some(format!("{offset:07}")),
        Some("x") => Some(format!("{offset:06x}")),
        Some(radix) => (radix == "n").then(String::new),
    };
    let has_addresses = !address(0).ok_or("-A: the radix must be d, o, x or n")?.is_empty();
    let width = options.number("w")?.unwrap_or(if options.has("w") { 32 } else { 16 });
    let mut rows = Rows::open(context, &options, "j", "N")?;
    rows.print(context, width, !options.has("v"), &|offset, row| {
        let (mut text, mut prefix) = (String::new(), address(offset).unwrap_or_default());
        for &(kind, size) in &types {
            text += &prefix;
            text.extend(row.chunks(size).map(|bytes| od_cell(kind, size, little_endian(bytes))));
            text.push('\n');
            prefix = " ".repeat(prefix.len());
        }
        text.into_bytes()
    })?;
    if has_addresses {
        context.print(&address(rows.offset).unwrap_or_default())?;
    }
    Ok(0)
}

fn od_cell(kind: u8, size: usize, value: u64) -> String {
    let (unused_bits, index) = (64 - 8 * size, size.ilog2() as usize);
    match (kind, value as u8) {
        (b'x', _) => format!(" {value:0width$x}", width = 2 * size),
        (b'o', _) => format!(" {value:0width$o}", width = (8 * size).div_ceil(3)),
        (b'u', _) => format!(" {value:width$}", width = [3, 5, 10, 20][index]),
        (b'd', _) => {
            format!(" {:width$}", ((value << unused_bits) as i64) >> unused_bits, width = [4, 6, 11, 20][index])
        }
        (_, 0) => "  \\0".to_owned(),
        (_, byte @ b' '..=b'~') => format!("   {}", char::from(byte)),
        (_, byte) => escape_letter(byte).map_or_else(|| format!(" {byte:03o}"), |letter| format!("  \\{letter}")),
    }
}

/// `hexdump [-Cv] [-e FORMAT] [-n LENGTH] [-s SKIP] [FILE…]`.
pub(super) fn hexdump(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "Cve:n:s:", &[])?;
    let mut rows = Rows::open(context, &options, "s", "n")?;
    let folds = !options.has("v");
    if let Some(format) = options.value("e") {
        let units = units(format).filter(|_| options.count("e") == 1 && !options.has("C"));
        let units = units.ok_or("-e: only one format, of units such as 16/1 \"%02x\" and \"\\n\", is supported")?;
        let width = units.iter().map(|unit| unit.count.saturating_mul(unit.size).min(MAX_ROW + 1)).sum();
        return rows.print(context, width, folds, &|_, row| apply_units(&units, row)).map(|()| 0);
    }
    rows.print(context, 16, folds, &|offset, row| {
        let line = if options.has("C") {
            let halves: Vec<String> = row.chunks(8).map(|half| hex(half, " ")).collect();
            format!("{offset:08x} {:49}  |{}|\n", halves.join(" "), printable(row))
        } else {
            format!(
                "{offset:07x}{:40}\n",
                row.chunks(2).map(|word| od_cell(b'x', 2, little_endian(word))).collect::<String>()
            )
        };
        line.into_bytes()
    })?;
    if rows.offset > 0 {
        context.print(&format!("{:0width$x}", rows.offset, width = if options.has("C") { 8 } else { 7 }))?;
    }
    Ok(0)
}

/// A part of a format of `hexdump -e`: `[COUNT][/SIZE] "TEXT"`, with at most one integer conversion in the text.
struct Unit {
    count: usize,
    size: usize,
    before: Vec<u8>,
    directive: Option<Directive>,
    after: Vec<u8>,
}

fn units(format: &str) -> Option<Vec<Unit>> {
    let regex = Regex::new(br#"^ *([0-9]*) */? *([1248]?) *"([^"]*)" *"#, Syntax::Extended).ok()?;
    let (mut rest, mut units) = (format.as_bytes(), Vec::new());
    while !rest.is_empty() {
        let found = regex.find(rest, 0)?;
        let number = |group| str::from_utf8(found.group(group, rest)).ok()?.parse().ok();
        let mut unit =
            Unit { count: number(1).unwrap_or(1), size: 0, before: Vec::new(), directive: None, after: Vec::new() };
        let mut text = found.group(3, rest);
        while let Some(&byte) = text.split_off_first() {
            if byte == b'%' {
                let directive = Directive::parse(&mut text, false, &mut || 0).ok()?;
                (unit.directive.is_none() && b"ouxX".contains(&directive.conversion)).then_some(())?;
                (unit.size, unit.directive) = (number(2).unwrap_or(4), Some(directive));
            } else {
                let side = if unit.directive.is_some() { &mut unit.after } else { &mut unit.before };
                side.push(if byte == b'\\' { escape(&mut text)? } else { byte });
            }
        }
        units.push(unit);
        rest = &rest[found.range().end..];
    }
    Some(units)
}

fn apply_units(units: &[Unit], mut row: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    for unit in units {
        for _ in 0..unit.count.min(MAX_ROW) {
            text.extend(&unit.before);
            if let Some(directive) = &unit.directive {
                let bytes = row.split_off(..unit.size.min(row.len())).unwrap_or_default();
                text.extend(if bytes.is_empty() {
                    directive.text(b"")
                } else {
                    directive.integer(little_endian(bytes) as i64)
                });
            }
            text.extend(&unit.after);
        }
        // The last repetition omits a trailing blank.
        if unit.count > 1 && unit.after.last().is_some_and(u8::is_ascii_whitespace) {
            text.pop();
        }
    }
    text
}

/// `xxd [-p] [-c COLUMNS] [-g BYTES] [-l LENGTH] [-s SKIP] [FILE]`, `xxd -r -p [FILE]`.
pub(super) fn xxd(context: &mut Context<'_>) -> Status {
    let args: Vec<String> =
        context.operands().iter().map(|arg| if arg == "-ps" { "-p".to_owned() } else { arg.clone() }).collect();
    let options = cmdline::parse(&args, "prc:g:l:s:", &[])?.at_most(1)?;
    let mut rows = Rows::open(context, &options, "s", "l")?;
    if options.has("r") {
        return if options.has("p") && !options.has_any("sl") {
            unhex(context, &mut rows.input)
        } else {
            Err("-r is supported only with -p".into())
        };
    }
    let width = options.number("c")?.unwrap_or(if options.has("p") { 30 } else { 16 });
    let group = options.number("g")?.map_or(2, |group| if group == 0 { width } else { group });
    rows.print(context, width, false, &|offset, row| {
        if options.has("p") {
            return (hex(row, "") + "\n").into_bytes();
        }
        let groups: Vec<String> = row.chunks(group).map(|bytes| hex(bytes, "")).collect();
        let room = 2 * width + width.div_ceil(group);
        format!("{offset:08x}: {:room$} {}\n", groups.join(" "), printable(row)).into_bytes()
    })?;
    Ok(0)
}

fn unhex(context: &mut Context<'_>, input: &mut dyn Read) -> Status {
    let mut high = None;
    for_each_chunk(input, &mut |chunk| {
        let mut bytes = Vec::new();
        for byte in chunk.iter().filter(|byte| !byte.is_ascii_whitespace()) {
            let digit = char::from(*byte).to_digit(16).ok_or("the input is not hexadecimal")? as u8;
            match high.take() {
                Some(high) => bytes.push(high << 4 | digit),
                None => high = Some(digit),
            }
        }
        Ok(context.output.write_all(&bytes)?)
    })?;
    if high.is_none() { Ok(0) } else { Err("the input has an odd number of digits".into()) }
}
