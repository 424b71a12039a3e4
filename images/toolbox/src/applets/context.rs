//! The environment of a running applet: its arguments, streams, files and error reporting.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::Display;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::PathBuf;
use std::rc::Rc;

use super::date::Zone;
use super::{Failure, Status, strerror};
use crate::shell::stream::Stream;
use crate::shell::{Shell, bytes};

/// Size of the buffers that data is copied through.
pub(super) const CHUNK: usize = 16 * 1024;

/// The arguments, streams and shell of a running applet.
pub(crate) struct Context<'a> {
    /// The arguments, starting with the applet's name.
    pub(crate) args: &'a [String],
    pub(crate) input: Stream,
    pub(crate) output: Stream,
    pub(crate) shell: &'a mut Shell,
    /// Whether [`Self::report`] was called, in which case the applet does not exit with 0.
    pub(super) has_failed: Cell<bool>,
    /// The result of [`Zone::from_environment`].
    pub(super) zone: OnceCell<Result<Zone, String>>,
}

/// A function that processes a named input.
type InputHandler<'a> = &'a mut dyn FnMut(&mut Context<'_>, &str, &mut Stream) -> Result<(), Failure>;

/// A function that processes a line, which includes its terminator if it has one.
type LineHandler<'a> = &'a mut dyn FnMut(&mut Context<'_>, &[u8]) -> Result<(), Failure>;

impl<'a> Context<'a> {
    pub(super) fn new(shell: &'a mut Shell, args: &'a [String]) -> Self {
        let [input, output] = [0, 1].map(|fd| shell.fds.stream(fd));
        Context { args, input, output, shell, has_failed: false.into(), zone: OnceCell::new() }
    }

    /// Returns the applet's name without a directory.
    pub(super) fn name(&self) -> &'a str {
        let name = self.args[0].rsplit('/').next().unwrap_or_default();
        name.strip_suffix(".wasm").unwrap_or(name)
    }

    /// Returns the arguments without the applet's name.
    pub(super) fn operands(&self) -> &'a [String] {
        &self.args[1..]
    }

    /// Prints an error message prefixed with the applet's name.
    pub(super) fn print_error(&self, message: impl Display) {
        self.print_note(&format!("{}: {message}", self.name()));
    }

    /// Prints a line to standard error.
    pub(super) fn print_note(&self, line: &str) {
        // Flush first to keep the order for a reader of both stdout and stderr.
        let _ = self.output.clone().flush();
        let _ = write_line(&mut self.shell.fds.stream(2), &bytes::encode(line.as_bytes()), b'\n');
    }

    /// Prints a line to standard output.
    pub(super) fn print(&self, line: &str) -> io::Result<()> {
        write_line(&mut self.output.clone(), &bytes::encode(line.as_bytes()), b'\n')
    }

    /// Reports an error with one file. The applet continues, but does not exit with 0.
    pub(super) fn report(&self, name: &str, error: &io::Error) {
        self.print_error(format_args!("{name}: {}", strerror(error)));
        self.has_failed.set(true);
    }

    /// Returns the value of a result, or reports its error.
    pub(super) fn check<T>(&self, name: &str, result: io::Result<T>) -> Option<T> {
        result.inspect_err(|error| self.report(name, error)).ok()
    }

    /// Resolves a name against the working directory. An empty name is not a file, so `rm -r "$UNSET"` removes nothing.
    pub(super) fn path(&self, name: &str) -> io::Result<PathBuf> {
        if name.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(self.shell.path(name)) }
    }

    /// Reads a whole file, or standard input if the name is `-`.
    pub(super) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open(name)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a whole file as text.
    pub(super) fn read_text(&self, name: &str) -> Result<String, Failure> {
        Ok(bytes::decode(&self.read(name).map_err(about(name))?))
    }

    /// Opens a file, or returns standard input if the name is `-`.
    pub(super) fn open(&self, name: &str) -> io::Result<Stream> {
        match name {
            "-" | "/dev/stdin" => Ok(self.input.clone()),
            "/dev/null" => Ok(Stream::Null),
            _ if let Some(stream) = self.shell.fds.named(name) => Ok(stream),
            _ if self.path(name)?.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
            _ => Ok(Stream::Input(Rc::new(RefCell::new(BufReader::new(File::open(self.path(name)?)?))))),
        }
    }

    /// Creates or truncates a file, or returns standard output if the name is `-`.
    pub(super) fn create(&self, name: &str) -> io::Result<Stream> {
        self.open_output(name, false)
    }

    /// Opens a file for writing, at its end if `appends` is set. The name `-` is standard output.
    pub(super) fn open_output(&self, name: &str, appends: bool) -> io::Result<Stream> {
        Ok(match name {
            "-" | "/dev/stdout" => self.output.clone(),
            _ if let Some(stream) = self.shell.fds.named(name) => stream,
            "/dev/null" => Stream::Null,
            _ => {
                let mut options = OpenOptions::new();
                options.write(true).create(true).append(appends).truncate(!appends);
                Stream::Output(Rc::new(options.open(self.path(name)?)?))
            }
        })
    }

    /// Calls `each` with every named input that can be opened, and reports the others.
    pub(super) fn for_each_input(&mut self, names: &[&str], each: InputHandler<'_>) -> Status {
        for name in names {
            if let Some(mut input) = self.check(name, self.open(name)) {
                each(self, name, &mut input)?;
            }
        }
        Ok(0)
    }

    /// Calls `each` with every line of the named inputs.
    pub(super) fn for_each_line(&mut self, names: &[&str], terminator: u8, each: LineHandler<'_>) -> Status {
        self.for_each_input(names, &mut |context, _, input| {
            while let Some(line) = read_line(input, terminator)? {
                each(context, &line)?;
            }
            Ok(())
        })
    }

    /// Copies an input to an output as it arrives.
    pub(super) fn copy(&self, from: &mut dyn Read, to: &mut dyn Write) -> Result<(), Failure> {
        for_each_chunk(from, &mut |chunk| {
            to.write_all(chunk)?;
            Ok(())
        })
    }

    /// Fails if a signal is pending. An applet calls this in loops that can be endless.
    pub(super) fn check_signals(&self) -> Result<(), Failure> {
        self.shell.pending_interruption().map_or(Ok(()), |status| Err(Failure::Interrupted(status)))
    }

    /// Runs a program like a child process with the given input and output, and returns its exit status.
    pub(super) fn spawn(&self, words: &[String], input: Stream, output: Stream) -> Status {
        self.output.clone().flush()?;
        let mut child = self.shell.subshell();
        child.fds.open(0, input);
        child.fds.open(1, output);
        let status = child.run_as_child_blocking(words);
        self.check_signals().map(|()| status)
    }

    /// Asks a question on standard error and returns whether the answer on standard input starts with `y`.
    pub(super) fn confirm(&self, question: &str) -> bool {
        let _ = write!(self.shell.fds.stream(2), "{}: {question}? ", self.name());
        let answer = self.input.clone().read_line().unwrap_or_default();
        matches!(answer.trim_ascii_start().first(), Some(b'y' | b'Y'))
    }
}

/// Returns a function that turns an I/O error into a failure that names the file.
pub(super) fn about(name: &str) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::from(error).about(name)
}

/// Calls `each` with the data of an input as it arrives.
pub(super) fn for_each_chunk(
    input: &mut dyn Read,
    each: &mut dyn FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut buffer = vec![0; CHUNK];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(()),
            count => each(&buffer[..count])?,
        }
    }
}

/// Reads `count` bytes, or fewer if the input ends.
pub(super) fn read_up_to(input: &mut dyn Read, count: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(count).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads a line, including its terminator if it has one. Returns `None` at the end of the input.
pub(super) fn read_line(input: &mut Stream, terminator: u8) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    if terminator == b'\n' {
        line = input.read_line()?;
    } else {
        let mut byte = [0];
        while line.last() != Some(&terminator) && input.read(&mut byte)? > 0 {
            line.push(byte[0]);
        }
    }
    Ok(Some(line).filter(|line| !line.is_empty()))
}

/// Returns a line without its terminator.
pub(super) fn chomp(line: &[u8], terminator: u8) -> &[u8] {
    line.strip_suffix(&[terminator]).unwrap_or(line)
}

/// Writes a line and its terminator in one call, because files are not buffered.
pub(super) fn write_line(output: &mut Stream, line: &[u8], terminator: u8) -> io::Result<()> {
    output.write_all(&[line, &[terminator]].concat())
}
