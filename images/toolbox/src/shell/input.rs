//! Reads scripts from strings, files and standard input. Each line runs before the next one is parsed.

use std::io::Read;

use super::options::Options;
use super::process::INT;
use super::scheduler::Boxed;
use super::syntax::{List, Parser, SyntaxError};
use super::{Flow, Outcome, Shell, bytes, strerror};
use crate::shell::stream::Stream;

impl Shell {
    /// Parses and runs a script text.
    pub(super) fn evaluate<'a>(&'a mut self, text: &'a str, first_line: usize) -> Boxed<'a, Outcome> {
        Box::pin(async move {
            self.descend("scripts")?;
            let (mut parser, mut outcome) = (Parser::new(text, first_line, true), Ok(0));
            while outcome.is_ok() {
                outcome = match self.parse_line(&mut parser) {
                    Ok(Some(list)) => self.run_list(&list).await,
                    Ok(None) => break,
                    Err(error) => Err(self.syntax_error(&error)),
                };
            }
            self.stack_depth -= 1;
            outcome
        })
    }

    /// Returns the text of a script. A name without a slash is also searched in `PATH`.
    pub(super) async fn read_script(&self, name: &str) -> Result<String, String> {
        let path = if self.path(name).is_file() { None } else { self.search(name) };
        let mut text = Vec::new();
        let mut input = self.open_file(path.as_deref().unwrap_or(name), "<")?;
        if let Stream::PipeReader(pipe) = &input {
            // A blocking read would deadlock if the writer is an applet further down on the stack.
            self.wait_for_bytes(&pipe.0, &|_| false).await.map_err(|_| format!("can't read {name}: interrupted"))?;
        }
        let read = input.read_to_end(&mut text);
        read.map_err(|error| format!("can't read {name}: {}", strerror(&error)))?;
        Ok(bytes::decode(&text))
    }

    fn parse_line(&self, parser: &mut Parser) -> Result<Option<List>, SyntaxError> {
        let has_aliases = self.options.has(Options::EXPAND_ALIASES) || self.is_interactive;
        parser.is_bash = self.is_bash;
        parser.aliases = if has_aliases { self.aliases.clone() } else { Vec::new() };
        let before = if self.options.has(Options::VERBOSE) { parser.rest().to_owned() } else { String::new() };
        let list = parser.next_line()?;
        if let Some(text) = before.strip_suffix(parser.rest()).filter(|text| !text.is_empty()) {
            self.write_error(text);
        }
        Ok(list)
    }

    fn syntax_error(&self, error: &SyntaxError) -> Flow {
        self.print_error(&error.message);
        self.abort(2)
    }
}

/// Runs the lines of standard input as they arrive. In an interactive shell, an error aborts only one line.
pub(super) async fn run(shell: &mut Shell) -> Outcome {
    if shell.is_interactive {
        // ^C interrupts the running command, not the shell.
        shell.set_trap(INT, Some(":".to_owned()));
    }
    let (mut text, mut first_line, mut awaited) = (String::new(), 1, String::new());
    loop {
        if shell.is_interactive {
            // A ^C that was meant for the previous line must not interrupt the next one.
            shell.process.interrupt.set(None);
            let (variable, default) = if text.is_empty() { ("PS1", "$ ") } else { ("PS2", "> ") };
            shell.write_error(shell.vars.value(variable).unwrap_or(default));
        }
        let line = read_line(shell).await?;
        let is_final = !line.ends_with('\n');
        text.push_str(&line);
        if !is_final && !line.contains(&awaited) {
            continue;
        }
        let outcome = match shell.parse_line(&mut Parser::new(&text, first_line, is_final)) {
            Ok(Some(list)) => shell.run_list(&list).await,
            Ok(None) => Ok(shell.status),
            Err(SyntaxError { awaited: Some(text), .. }) if !is_final => {
                awaited = text;
                continue;
            }
            Err(error) => Err(shell.syntax_error(&error)),
        };
        first_line += std::mem::take(&mut text).matches('\n').count();
        awaited.clear();
        shell.status = match outcome {
            Err(Flow::Abandon(status)) => status,
            outcome => outcome?,
        };
        if is_final {
            return Ok(shell.status);
        }
    }
}

/// Reads one line and no more, so that the commands can read the rest. At the end of the input it has no newline.
async fn read_line(shell: &mut Shell) -> Result<String, Flow> {
    let (mut input, mut line, mut byte) = (shell.fds.stream(0), Vec::new(), [0]);
    while line.last() != Some(&b'\n') {
        if shell.wait_for_io(&mut || input.is_readable()).await.is_ok() {
            match input.read(&mut byte) {
                Ok(0) => break,
                Ok(_) => line.push(byte[0]),
                Err(error) => {
                    shell.print_error(&format!("input: {}", strerror(&error)));
                    return Err(Flow::Exit(2));
                }
            }
        } else {
            shell.handle_signals().await?;
        }
    }
    Ok(bytes::decode(&line))
}
