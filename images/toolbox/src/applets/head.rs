//! `head`.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use super::context::{read_line, read_up_to};
use super::{Context, Status};
use crate::cmdline::{self, Parsed};

/// The long options of `head` and `tail`.
pub(super) const LONG: [(&str, char); 5] =
    [("lines", 'n'), ("bytes", 'c'), ("quiet", 'q'), ("verbose", 'v'), ("follow", 'f')];

/// `head [-qv] [-n [-]LINES | -c [-]BYTES | -LINES] [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let args = with_option_letter(context.operands());
    let options = cmdline::parse(&args, "n:c:qv", &LONG[..4])?;
    let text = options.value("c").or(options.value("n")).unwrap_or("10");
    let count = cmdline::size(text.trim_start_matches(['-', '+']))?;
    let mut has_heading = false;
    context.for_each_input(options.inputs(), &mut |context, name, input| {
        heading(context, &options, name, &mut has_heading)?;
        match (options.has("c"), text.starts_with('-')) {
            (true, false) => context.copy(&mut input.take(count), &mut context.output.clone())?,
            (true, true) => {
                let bytes = read_up_to(input, u64::MAX)?;
                context.output.write_all(&bytes[..(bytes.len() as u64).saturating_sub(count) as usize])?;
            }
            (false, false) => {
                for _ in 0..count {
                    let Some(line) = read_line(input, b'\n')? else { break };
                    context.output.write_all(&line)?;
                }
            }
            (false, true) => {
                let mut held = VecDeque::new();
                while let Some(line) = read_line(input, b'\n')? {
                    held.push_back(line);
                    if held.len() as u64 > count {
                        context.output.write_all(&held.pop_front().unwrap_or_default())?;
                    }
                }
            }
        }
        Ok(())
    })
}

/// Prints the heading of a file, if the options call for headings. A blank line follows an earlier file.
pub(super) fn heading(
    context: &Context<'_>,
    options: &Parsed<'_>,
    name: &str,
    has_heading: &mut bool,
) -> io::Result<()> {
    if options.last_of("qv").map_or(options.operands.len() > 1, |flag| flag == 'v') {
        let gap = if std::mem::replace(has_heading, true) { "\n" } else { "" };
        context.print(&format!("{gap}==> {} <==", if name == "-" { "standard input" } else { name }))?;
    }
    Ok(())
}

/// Rewrites the obsolete syntax of line counts: `-5` becomes `-n5`, and `-5f` becomes `-n5 -f`.
pub(super) fn with_option_letter(args: &[String]) -> Vec<String> {
    let mut rewritten: Vec<String> = Vec::new();
    for arg in args {
        let is_value = rewritten.last().is_some_and(|last| last.starts_with('-') && last.ends_with(['n', 'c']));
        let count = arg.strip_suffix('f').unwrap_or(arg);
        let is_count = count.starts_with('-') || (count.starts_with('+') && rewritten.is_empty());
        if !is_value && is_count && count[1..].parse::<u64>().is_ok() {
            rewritten.push(format!("-n{}", count.trim_start_matches('-')));
            rewritten.extend((count != arg).then(|| "-f".to_owned()));
        } else {
            rewritten.push(arg.clone());
        }
    }
    rewritten
}
