//! Applets that process each line independently, such as `grep` in `tail -f log | grep error`.
//!
//! Such an applet gives the same result whether it runs once for all lines or once for each batch of them. The shell
//! runs it whenever lines arrive, so that it never waits on the stack, and any number of them can be active.

use std::collections::VecDeque;

use super::pipe::{Pipe, Reader};
use super::{Shell, program_name};
use crate::cmdline::{self, Parsed};
use crate::shell::stream::Stream;

/// The amount of input that `head` needs.
#[derive(Clone, Copy)]
pub(super) enum Amount {
    Bytes(usize),
    Lines(usize),
}

impl Amount {
    pub(super) fn is_in(self, bytes: &VecDeque<u8>) -> bool {
        match self {
            Amount::Bytes(count) => bytes.len() >= count,
            Amount::Lines(count) => bytes.iter().filter(|byte| **byte == b'\n').take(count).count() == count,
        }
    }
}

/// Returns the amount of input that `head` needs, or `None` if it needs all.
pub(super) fn head_amount(args: &[String]) -> Option<Amount> {
    if let [_, count] = args
        && let Some(count) = count.strip_prefix('-').and_then(|count| count.parse().ok())
    {
        return Some(Amount::Lines(count));
    }
    let options = parse("head", args)?;
    match options.value("c") {
        Some(count) => count.parse().ok().map(Amount::Bytes),
        None => options.value("n").unwrap_or("10").parse().ok().map(Amount::Lines),
    }
}

/// Parses the arguments of a common applet. Returns `None` for other applets and for options that are not listed.
fn parse<'a>(name: &str, args: &'a [String]) -> Option<Parsed<'a>> {
    let options = match name {
        "cat" => "u",
        "cut" => "b:c:d:f:s",
        "grep" | "egrep" | "fgrep" => "EFGaivwxohqse:",
        "head" | "tail" => "n:c:fF",
        "sed" => "Erue:",
        "tee" => "a",
        "tr" => "cCd",
        "wc" | "md5sum" | "sha256sum" => "clw",
        _ => return None,
    };
    cmdline::parse(&args[1..], options, &[("line-buffered", 'h')]).ok()
}

/// Returns whether an applet is known to read a file instead of standard input.
pub(super) fn has_file_operand(name: &str, args: &[String]) -> bool {
    let has_script = matches!(name, "grep" | "egrep" | "fgrep" | "sed");
    let options = parse(name, args).filter(|_| !matches!(name, "tee" | "tr"));
    options.is_some_and(|options| options.operands.len() > usize::from(has_script && !options.has("e")))
}

/// Returns whether an applet reads only standard input and processes each line independently.
pub(super) fn is_filter(name: &str, args: &[String]) -> bool {
    let Some(options) = parse(name, args).filter(|_| !has_file_operand(name, args)) else { return false };
    match name {
        "cat" | "cut" | "grep" | "egrep" | "fgrep" | "tee" | "tr" => true,
        // Only single substitutions without an address or a `w` flag.
        "sed" => options.values("e").chain(options.operands.iter().copied()).all(|script| {
            let flags = script.chars().nth(1).and_then(|delimiter| script.rsplit(delimiter).next()).unwrap_or("w");
            script.starts_with('s') && !script.contains([';', '\n']) && !script.contains("w ") && !flags.contains('w')
        }),
        _ => false,
    }
}

impl Shell {
    /// Runs a filter on each batch of input until the pipe is closed, and returns its status.
    pub(super) async fn run_filter(&mut self, args: &[String], input: &Pipe) -> i32 {
        let (name, mut args) = (program_name(&args[0]), args.to_vec());
        let is_grep = name.ends_with("grep");
        let stops_at_match = is_grep && parse(name, &args).is_some_and(|options| options.has("q"));
        let batch_length = || match input.bytes.borrow() {
            bytes if input.is_closed.get() || matches!(name, "cat" | "tee") => bytes.len(),
            // A batch of `tr` must not end inside a UTF-8 sequence.
            bytes if name == "tr" => bytes.iter().rposition(u8::is_ascii).map_or(0, |last| last + 1),
            bytes => bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1),
        };
        let mut result = None;
        loop {
            if let Err(status) = self.wait_for_input(input, Reader::AwaitsEnd, &|| batch_length() > 0).await {
                return status;
            }
            let (length, is_last) = (batch_length(), input.is_closed.get());
            let batch = input.bytes.borrow_mut().drain(..length).collect();
            let pipe = self.fds.replace(0, Some(Stream::source(batch)));
            let status = self.call_applet(&args);
            self.fds.replace(0, pipe);
            if name == "tee" && result.is_none() {
                args.insert(1, "-a".to_owned());
            }
            // `grep` succeeds if any batch matches. `tee` continues after a file has failed.
            let merged =
                result.map_or(status, |earlier| if is_grep { status.min(earlier) } else { status.max(earlier) });
            result = Some(merged);
            if status > i32::from(is_grep || name == "tee") || stops_at_match && status == 0 {
                return status;
            }
            if is_last {
                input.was_read_to_end.set(true);
                return merged;
            }
            self.wait_for_reader().await;
        }
    }
}
