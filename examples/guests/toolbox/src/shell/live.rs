//! Streaming pipelines, whose first stage never ends: `tail -f log | grep error`.
//!
//! Stages normally run sequentially, so the stages after an endless one would never run. A stage that processes each
//! line independently gives the same result whether it runs once for all lines or once per line. Such a stage is
//! therefore run whenever complete lines are written to it.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use brush_parser::ast::{Command, CommandPrefixOrSuffixItem as Item, CompoundCommand, CompoundList, SimpleCommand};

use super::{Flow, Outcome, Shell};
use crate::stream::{LineSink, Stream};

/// A stage that runs whenever a complete line of input is available.
struct StreamingStage {
    shell: RefCell<Shell>,
    command: Command,
    /// The incomplete last line.
    partial_line: RefCell<Vec<u8>>,
    status: Cell<i32>,
    /// Whether the stage has terminated by leaving its loop or exiting the shell.
    has_ended: Cell<bool>,
}

impl LineSink for StreamingStage {
    fn write_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        let mut partial_line = self.partial_line.borrow_mut();
        partial_line.extend(bytes);
        let Some(end) = partial_line.iter().rposition(|byte| *byte == b'\n') else { return Ok(()) };
        let lines = partial_line.drain(..=end).collect();
        drop(partial_line);
        self.run(lines);
        if self.has_ended.get() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }
}

impl StreamingStage {
    fn run(&self, lines: Vec<u8>) {
        if self.has_ended.get() {
            return;
        }
        let mut shell = self.shell.borrow_mut();
        let input = Stream::source(lines);
        shell.fds.open(0, input.clone());
        let outcome = shell.run_command(&self.command);
        shell.flush();
        match outcome {
            Ok(status) => {
                self.status.set(status);
                // A loop that exited before `read` reached end of input accepts no more input.
                let is_loop = matches!(self.command, Command::Compound(..));
                self.has_ended.set(is_loop && !input.was_read_to_end());
            }
            Err(flow) => {
                self.has_ended.set(true);
                self.status.set(if let Flow::Exit(status) | Flow::Return(status) = flow { status } else { 0 });
            }
        }
    }

    /// Processes any incomplete last line after the first stage has ended, and returns the exit status.
    fn finish(&self) -> i32 {
        let rest = self.partial_line.take();
        if !rest.is_empty() {
            self.run(rest);
        }
        self.status.get()
    }
}

/// Returns whether a pipeline should run in streaming mode.
pub(super) fn is_streaming(stages: &[Command]) -> bool {
    stages
        .split_first()
        .is_some_and(|(first, rest)| may_run_forever(first) && !rest.is_empty() && rest.iter().all(is_line_filter))
}

impl Shell {
    pub(super) fn run_streaming(&mut self, stages: &[Command]) -> Outcome {
        let mut output = self.fds.stream(1);
        let mut streaming_stages: Vec<Rc<StreamingStage>> = Vec::new();
        for command in stages[1..].iter().rev() {
            let mut shell = self.subshell();
            shell.fds.open(1, output);
            let live = Rc::new(StreamingStage {
                shell: RefCell::new(shell),
                command: command.clone(),
                partial_line: RefCell::default(),
                status: Cell::new(0),
                has_ended: Cell::new(false),
            });
            output = Stream::Live(Rc::clone(&live) as Rc<dyn LineSink>);
            streaming_stages.push(live);
        }
        let first = &stages[0];
        self.in_subshell(|subshell| {
            subshell.fds.open(1, output);
            subshell.run_command(first)
        })?;
        // Finish the stages in pipeline order, so that each receives the final output of the previous one.
        Ok(streaming_stages.iter().rev().fold(0, |_, live| live.finish()))
    }
}

/// Returns whether a stage may run forever.
fn may_run_forever(stage: &Command) -> bool {
    match stage {
        Command::Simple(command) => {
            let words = words(command);
            let has_flag = |letters: &[char]| words.iter().any(|word| is_flag(word) && word.contains(letters));
            match words.first() {
                Some(&"tail") => has_flag(&['f', 'F']),
                Some(&"nc") => has_flag(&['l']),
                _ => false,
            }
        }
        Command::Compound(CompoundCommand::WhileClause(_) | CompoundCommand::UntilClause(_), _) => true,
        _ => false,
    }
}

/// Returns whether a stage processes each line independently.
fn is_line_filter(stage: &Command) -> bool {
    let command = match stage {
        Command::Simple(command) if command.prefix.is_none() => command,
        Command::Compound(CompoundCommand::WhileClause(command), _) => return reads_first(&command.0),
        _ => return false,
    };
    let words = words(command);
    let Some((name, args)) = words.split_first() else { return false };
    let flags_are = |allowed: &str| {
        let flags = args.iter().filter(|arg| is_flag(arg));
        flags.flat_map(|flag| flag[1..].chars()).all(|letter| allowed.contains(letter))
    };
    let operands: Vec<&&str> = args.iter().filter(|arg| !is_flag(arg)).collect();
    match *name {
        "cat" => args.is_empty(),
        "cut" => true,
        "tr" => flags_are("cCd"),
        "tee" => flags_are("a") && (operands.is_empty() || !args.is_empty() && is_flag(args[0])),
        "grep" | "egrep" | "fgrep" => flags_are("EFGivwxoh") && operands.len() == 1,
        // Only without addresses, because line numbers and `$` depend on the other lines.
        "sed" => {
            flags_are("Er") && matches!(operands[..], [script] if script.trim_matches(['\'', '"']).starts_with('s'))
        }
        _ => false,
    }
}

/// Returns whether a condition starts with `read`.
fn reads_first(condition: &CompoundList) -> bool {
    let first = condition.0.first().and_then(|item| item.0.first.seq.first());
    matches!(first, Some(Command::Simple(command)) if command.word_or_name.as_ref().is_some_and(|name| name.value == "read"))
}

fn words(command: &SimpleCommand) -> Vec<&str> {
    let suffix = command.suffix.iter().flat_map(|suffix| &suffix.0);
    let rest = suffix.filter_map(|item| match item {
        Item::Word(word) | Item::AssignmentWord(_, word) => Some(word.value.as_str()),
        Item::IoRedirect(_) | Item::ProcessSubstitution(..) => None,
    });
    command.word_or_name.iter().map(|name| name.value.as_str()).chain(rest).collect()
}

fn is_flag(word: &str) -> bool {
    word.len() > 1 && word.starts_with('-')
}
