//! Small line filters: `tac`, `rev`, `nl`, `fold`, `paste`, `shuf`, `yes` and `dos2unix`.

use std::io::Write;

use super::context::{about, chomp, read_line, write_line};
use super::format::escape;
use super::{Context, Status, fs, sed};
use crate::cmdline;

/// `tac [FILE…]`.
pub(super) fn tac(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?;
    for name in options.inputs() {
        let text = context.check(name, context.read(name)).unwrap_or_default();
        context.output.write_all(&text.split_inclusive(|byte| *byte == b'\n').rev().collect::<Vec<_>>().concat())?;
    }
    Ok(0)
}

/// `rev [FILE…]`.
pub(super) fn rev(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?;
    context.for_each_line(options.inputs(), b'\n', &mut |context, line| {
        let body = chomp(line, b'\n');
        let letters = body.chunk_by(|_, next| next & 0xc0 == 0x80).rev();
        Ok(context.output.write_all(&letters.chain([&line[body.len()..]]).collect::<Vec<_>>().concat())?)
    })
}

/// `nl [-b a|t|n] [-i STEP] [-s SEPARATOR] [-v FIRST] [-w WIDTH] [FILE…]`.
pub(super) fn nl(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "b:i:s:v:w:", &[])?;
    let (style, separator) = (options.value("b").unwrap_or("t"), options.value("s").unwrap_or("\t"));
    let (step, width) = (options.number("i")?.unwrap_or(1), options.number("w")?.unwrap_or(6));
    if !matches!(style, "a" | "t" | "n") || width > 1000 {
        return Err("usage: nl [-b a|t|n] [-i STEP] [-s SEPARATOR] [-v FIRST] [-w 1..1000] [FILE…]".into());
    }
    let mut number = options.number("v")?.unwrap_or(1);
    context.for_each_line(options.inputs(), b'\n', &mut |context, line| {
        let mut prefix = " ".repeat(width + separator.len());
        if style == "a" || (style == "t" && line != b"\n") {
            prefix = format!("{number:width$}{separator}");
            number = number.saturating_add(step);
        }
        Ok(write_line(&mut context.output, &[prefix.as_bytes(), chomp(line, b'\n')].concat(), b'\n')?)
    })
}

/// `fold [-bs] [-w WIDTH] [FILE…]`.
pub(super) fn fold(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "bsw:", &[("width", 'w')])?;
    let width =
        Some(options.number("w")?.unwrap_or(80)).filter(|width| *width > 0).ok_or("-w: the width must be positive")?;
    let (counts_bytes, breaks_at_blanks) = (options.has("b"), options.has("s"));
    let advance = |column: usize, byte: &u8| match byte {
        _ if counts_bytes => column + 1,
        b'\t' => (column | 7) + 1,
        b'\r' => 0,
        0x08 => column.saturating_sub(1),
        _ => column + usize::from(byte & 0xc0 != 0x80),
    };
    context.for_each_input(options.inputs(), &mut |context, _, input| {
        // The input need not have lines: it is often random letters.
        let (mut line, mut column) = (Vec::new(), 0);
        super::context::for_each_chunk(input, &mut |chunk| {
            let mut text = Vec::new();
            for byte in chunk {
                while *byte != b'\n' && advance(column, byte) > width && !line.is_empty() {
                    let blank = line.iter().rposition(|byte| breaks_at_blanks && matches!(byte, b' ' | b'\t'));
                    text.extend(line.drain(..blank.map_or(line.len(), |at| at + 1)).chain(*b"\n"));
                    column = line.iter().fold(0, advance);
                }
                line.push(*byte);
                column = if *byte == b'\n' { 0 } else { advance(column, byte) };
                if *byte == b'\n' {
                    text.append(&mut line);
                }
            }
            Ok(context.output.write_all(&text)?)
        })?;
        Ok(context.output.write_all(&line)?)
    })
}

/// `paste [-s] [-d LIST] [FILE…]`.
pub(super) fn paste(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "sd:", &[("serial", 's'), ("delimiters", 'd')])?;
    let (mut list, mut delimiters) = (options.value("d").unwrap_or("\t").as_bytes(), Vec::new());
    while let Some(&byte) = list.split_off_first() {
        delimiters.push(if byte == b'\\' { escape(&mut list).unwrap_or(byte) } else { byte });
    }
    let print = |cells: &[Option<Vec<u8>>]| {
        let mut line = Vec::new();
        for (index, cell) in cells.iter().enumerate() {
            // `\0` stands for no delimiter.
            line.extend(
                index
                    .checked_sub(1)
                    .and_then(|index| delimiters.iter().cycle().nth(index % delimiters.len().max(1)))
                    .filter(|byte| **byte != 0),
            );
            line.extend(chomp(cell.as_deref().unwrap_or_default(), b'\n'));
        }
        write_line(&mut context.output.clone(), &line, b'\n')
    };
    let mut inputs = Vec::new();
    for name in options.inputs() {
        inputs.push(context.open(name).map_err(about(name))?);
    }
    loop {
        let mut cells = Vec::new();
        if options.has("s") {
            while let Some(line) = read_line(&mut inputs[0], b'\n')? {
                cells.push(Some(line));
            }
            inputs.remove(0);
        } else {
            for input in &mut inputs {
                cells.push(read_line(input, b'\n')?);
            }
        }
        let has_cells = cells.iter().any(Option::is_some);
        if has_cells {
            print(&cells)?;
        }
        if if options.has("s") { inputs.is_empty() } else { !has_cells } {
            return Ok(0);
        }
    }
}

/// `shuf [-n COUNT] [FILE | -e ARG… | -i LOW-HIGH]`.
pub(super) fn shuf(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "ei:n:", &[])?;
    let (mut lines, mut low): (Vec<Vec<u8>>, u64) = (Vec::new(), 0);
    let mut total = None;
    if let Some(range) = options.value("i") {
        let (first, last) = range.split_once('-').ok_or("-i: use LOW-HIGH")?;
        low = cmdline::size(first)?;
        total = Some(cmdline::size(last)?.saturating_add(1).checked_sub(low).ok_or("-i: use LOW-HIGH")?);
    } else if options.has("e") {
        lines.extend(options.operands.iter().map(|arg| arg.as_bytes().to_vec()));
    } else {
        context.for_each_line(options.inputs(), b'\n', &mut |_, line| {
            lines.push(chomp(line, b'\n').to_vec());
            Ok(())
        })?;
    }
    let total = total.unwrap_or(lines.len() as u64);
    // A Fisher-Yates shuffle that stores only the moved indices, because a range can be huge.
    let mut moved = std::collections::BTreeMap::new();
    for next in (0..total).take(options.number("n")?.unwrap_or(usize::MAX)) {
        let chosen = next + fs::random() % (total - next);
        let index = moved.insert(chosen, moved.get(&next).copied().unwrap_or(next)).unwrap_or(chosen);
        match lines.get(index as usize) {
            Some(line) => write_line(&mut context.output, line, b'\n')?,
            None => context.print(&(low + index).to_string())?,
        }
    }
    Ok(0)
}

/// `yes [TEXT…]`.
pub(super) fn yes(context: &mut Context<'_>) -> Status {
    let line = if context.operands().is_empty() { "y\n".to_owned() } else { context.operands().join(" ") + "\n" };
    let text = line.repeat(1024_usize.div_ceil(line.len()));
    loop {
        context.check_signals()?;
        context.output.write_all(text.as_bytes())?;
    }
}

/// `dos2unix [FILE…]`. Files are converted in place.
pub(super) fn dos2unix(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "", &[])?;
    for name in options.inputs() {
        let mut text = context.read(name).map_err(about(name))?;
        text.retain(|byte| *byte != b'\r');
        match *name {
            "-" => context.output.write_all(&text)?,
            _ => sed::overwrite(&context.path(name)?, &text).map_err(about(name))?,
        }
    }
    Ok(0)
}
