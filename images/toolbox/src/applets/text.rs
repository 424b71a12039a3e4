//! `cat`, `tee` and `wc`.

use std::io::{self, Read, Write};

use super::context::{CHUNK, about, chomp, for_each_chunk};
use super::{Context, Status};
use crate::cmdline;
use crate::shell::scheduler;

/// `cat [-nbsvteAET] [FILE…]`. Input is written out immediately, as with `-u`.
pub(super) fn cat(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "nbsvteAETu", &[])?;
    if !options.has_any("nbsvteAET") {
        return context.for_each_input(options.inputs(), &mut |context, name, input| {
            let mut buffer = vec![0; CHUNK];
            while let count @ 1.. = input.read(&mut buffer).map_err(about(name))? {
                let written = context.output.write_all(&buffer[..count]).and_then(|()| context.output.flush());
                written.map_err(about("write error"))?;
            }
            Ok(())
        });
    }
    let (shows_controls, shows_tabs) = (options.has_any("vteA"), options.has_any("tAT"));
    let (mut number, mut was_empty) = (0_u64, false);
    context.for_each_line(options.inputs(), b'\n', &mut |context, line| {
        let (body, mut text) = (chomp(line, b'\n'), Vec::new());
        if std::mem::replace(&mut was_empty, body.is_empty()) && body.is_empty() && options.has("s") {
            return Ok(());
        }
        if if options.has("b") { !body.is_empty() } else { options.has("n") } {
            number += 1;
            write!(text, "{number:6}\t")?;
        }
        for &byte in body {
            if if byte == b'\t' { shows_tabs } else { shows_controls } {
                text.extend(if byte.is_ascii() { &b""[..] } else { b"M-" });
                let low = byte & 0x7f;
                if low.is_ascii_control() { text.extend([b'^', low ^ 0x40]) } else { text.push(low) }
            } else {
                text.push(byte);
            }
        }
        if body.len() < line.len() {
            text.extend(if options.has_any("eAE") { &b"$\n"[..] } else { b"\n" });
        }
        Ok(context.output.write_all(&text)?)
    })
}

/// `cat FILE…` with regular files and a pipe as its output. It waits for the reader, so the pipe holds little data.
pub(super) async fn cat_into_pipe(context: &mut Context<'_>) -> Status {
    let mut buffer = vec![0; CHUNK];
    for name in context.operands() {
        let Some(mut input) = context.check(name, context.open(name)) else { continue };
        while let count @ 1.. = input.read(&mut buffer).map_err(about(name))? {
            context.output.write_all(&buffer[..count])?;
            if count == CHUNK {
                scheduler::yield_now().await;
            }
            context.shell.wait_for_reader().await;
            context.check_signals()?;
        }
    }
    Ok(0)
}

/// `tee [-ai] [FILE…]`. Signals never interrupt it, as with `-i`.
pub(super) fn tee(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "ai", &[("append", 'a')])?;
    let open = |name: &&'_ str| context.check(name, context.open_output(name, options.has("a")));
    let mut files: Vec<_> = options.operands.iter().filter_map(|name| Some((name, open(name)?))).collect();
    for_each_chunk(&mut context.input.clone(), &mut |chunk| {
        files.retain_mut(|(name, file)| context.check(name, file.write_all(chunk)).is_some());
        Ok(context.output.clone().write_all(chunk)?)
    })?;
    Ok(0)
}

/// `wc [-lwmcL] [FILE…]`.
pub(super) fn wc(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "lwmcL", &[("lines", 'l'), ("words", 'w'), ("bytes", 'c')])?;
    let is_shown = |flag: &str| if options.has_any("lwmcL") { options.has(flag) } else { "lwc".contains(flag) };
    let print = |context: &Context<'_>, counts: [u64; 5], name: &str| -> io::Result<()> {
        let shown = ["l", "w", "m", "c", "L"].into_iter().zip(counts).filter(|(flag, _)| is_shown(flag));
        let width = if shown.clone().count() == 1 && options.operands.len() <= 1 { 0 } else { 9 };
        let mut columns: Vec<String> = shown.map(|(_, count)| format!("{count:width$}")).collect();
        columns.extend(options.operands.first().map(|_| name.to_owned()));
        context.print(&columns.join(" "))
    };
    let mut total = [0; 5];
    context.for_each_input(options.inputs(), &mut |context, name, input| {
        let ([mut lines, mut words, mut letters, mut bytes, mut longest], mut column, mut is_in_word) =
            ([0; 5], 0, false);
        for_each_chunk(input, &mut |chunk| {
            bytes += chunk.len() as u64;
            for &byte in chunk {
                let (is_space, starts_letter) = (matches!(byte, b' ' | b'\t'..=b'\r'), byte & 0xc0 != 0x80);
                lines += u64::from(byte == b'\n');
                words += u64::from(!std::mem::replace(&mut is_in_word, !is_space) && !is_space);
                letters += u64::from(starts_letter);
                column = match byte {
                    b'\n' | b'\r' | 0x0c => 0,
                    b'\t' => (column | 7) + 1,
                    _ => column + u64::from(starts_letter && !byte.is_ascii_control()),
                };
                longest = longest.max(column);
            }
            Ok(())
        })?;
        total = [total[0] + lines, total[1] + words, total[2] + letters, total[3] + bytes, longest.max(total[4])];
        Ok(print(context, [lines, words, letters, bytes, longest], name)?)
    })?;
    if options.operands.len() > 1 {
        print(context, total, "total")?;
    }
    Ok(0)
}
