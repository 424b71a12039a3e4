//! The standard streams as files: `/dev/stdout` and its relatives, and `/proc/1/fd/1` and `/proc/1/fd/2`, through which
//! any process of a container can write to the container's log. The
//! [poll files](crate::host::peripherals::poll_file) of peripherals are streams too.
//!
//! wasmtime-wasi has no virtual files. A descriptor for a stream refers to a placeholder, the read end of a pipe, and
//! reads and writes are diverted. All other calls reach the pipe, so a positional write or an `fsync` fails as it does
//! in a Linux container.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use wasmtime_wasi::cli::StdoutStream as _;
use wasmtime_wasi::filesystem::File;
use wasmtime_wasi::p2::DynOutputStream;
use wasmtime_wasi::{FsPerms, OpenMode};

use crate::host::stdio::output::ContainerOutput;
use crate::host::stdio::{Output, Sink, Stdio};

/// A stream that has a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Stdin,
    Stdout,
    Stderr,
    /// The stdout of the container's main process.
    MainStdout,
    /// The stderr of the container's main process.
    MainStderr,
    /// The poll file of the claimed peripheral with this index.
    Peripheral(usize),
    /// The poll file of the instance's signals.
    Signals,
}

impl Stream {
    pub(super) fn is_input(self) -> bool {
        matches!(self, Self::Stdin | Self::Peripheral(_) | Self::Signals)
    }
}

/// The streams of one instance.
pub(crate) struct Streams {
    /// The destinations of the output streams, in the order of [`Stream`].
    sinks: [Arc<dyn Sink>; 4],
    /// Each is created when its stream is first used.
    placeholders: Vec<(Stream, File)>,
}

impl Streams {
    /// Creates the state for an instance in a container whose main process has the outputs `main`.
    pub(crate) fn new(own: &Stdio, main: [Arc<ContainerOutput>; 2]) -> Self {
        let [stdout, stderr] = main;
        Self { sinks: [own.stdout.clone(), own.stderr.clone(), stdout, stderr], placeholders: Vec::new() }
    }

    /// Returns the file that descriptors for `stream` refer to.
    pub(super) fn placeholder(&mut self, stream: Stream) -> io::Result<File> {
        if let Some((_, file)) = self.placeholders.iter().find(|(known, _)| *known == stream) {
            return Ok(file.clone());
        }
        let (reader, _) = io::pipe()?;
        let mode = if stream.is_input() { OpenMode::READ } else { OpenMode::WRITE };
        // No call blocks on a pipe without a writer, so calls may run on the guest's own thread.
        let file = File::new(OwnedFd::from(reader).into(), FsPerms::ReadWrite, mode, true);
        self.placeholders.push((stream, file.clone()));
        Ok(file)
    }

    /// Returns the stream for which `file` is the placeholder.
    pub(super) fn find(&self, file: &File) -> Option<Stream> {
        self.placeholders.iter().find(|(_, known)| Arc::ptr_eq(&known.file, &file.file)).map(|(stream, _)| *stream)
    }

    /// Returns a writer to an output stream, which shares its rate limit and its attached clients.
    pub(super) fn writer(&self, stream: Stream) -> Option<DynOutputStream> {
        let outputs = [Stream::Stdout, Stream::Stderr, Stream::MainStdout, Stream::MainStderr];
        let sink = self.sinks[outputs.iter().position(|output| *output == stream)?].clone();
        Some(Output { sink, is_terminal: false }.p2_stream())
    }
}
