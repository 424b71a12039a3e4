//! `/proc/1/fd/1` and `/proc/1/fd/2`: any process of a container can write to the container's log through these paths.
//!
//! wasmtime-wasi has no virtual files, so the calls that open, stat and write a file are wrapped. A descriptor for one
//! of the two paths refers to a placeholder, the read end of a pipe. Writes to a placeholder are diverted to the log.
//! All other calls reach the pipe, so a positional write or an `fsync` fails as it does in a Linux container.

mod components;
mod modules;

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use wasmtime_wasi::cli::StdoutStream as _;
use wasmtime_wasi::filesystem::File;
use wasmtime_wasi::p2::DynOutputStream;
use wasmtime_wasi::{FsPerms, OpenMode};

pub(crate) use self::components::add_to_components;
pub(crate) use self::modules::{PathOpen, add_to_modules, enter};
use crate::attach::ContainerOutput;
use crate::log::Stream;
use crate::stdio::Output;

/// The state of the two paths in one instance. Arrays are indexed by [`Stream`].
pub(crate) struct ProcFds {
    outputs: [Arc<ContainerOutput>; 2],
    /// Each is created when its path is first opened.
    placeholders: [Option<File>; 2],
    /// The inode numbers that preview 1 reports for the placeholders.
    inodes: [Option<u64>; 2],
}

impl ProcFds {
    /// Creates the state for an instance in a container whose main process has this stdout and stderr.
    pub(crate) fn new(outputs: [Arc<ContainerOutput>; 2]) -> Self {
        Self { outputs, placeholders: [None, None], inodes: [None; 2] }
    }

    /// Returns the file that descriptors for `stream` refer to.
    fn placeholder(&mut self, stream: Stream) -> io::Result<File> {
        if let Some(file) = &self.placeholders[stream as usize] {
            return Ok(file.clone());
        }
        let (reader, _) = io::pipe()?;
        // No call blocks on a pipe without a writer, so calls may run on the guest's own thread.
        let file = File::new(OwnedFd::from(reader).into(), FsPerms::ReadWrite, OpenMode::WRITE, true);
        Ok(self.placeholders[stream as usize].insert(file).clone())
    }

    /// Returns a writer to the container's output. It shares the rate limit and the attached clients of the main
    /// process.
    fn writer(&self, stream: Stream) -> DynOutputStream {
        Output { sink: self.outputs[stream as usize].clone(), is_terminal: false }.p2_stream()
    }
}

const STREAMS: [Stream; 2] = [Stream::Stdout, Stream::Stderr];

/// Returns false if `path` cannot be one of the two paths, whichever directory it is relative to.
fn may_match(path: &[u8]) -> bool {
    matches!(path, [b'1' | b'2'] | [.., b'/', b'1' | b'2'])
}

/// Returns the stream that `path` names, relative to the preopened directory that the guest sees as `directory`.
fn stream_at(directory: &str, path: &str) -> Option<Stream> {
    // WASI rejects absolute paths.
    let path = Path::new(directory).join(Some(path).filter(|path| !path.starts_with('/'))?);
    let names = ["/proc/1/fd/1", "/proc/1/fd/2"];
    names.into_iter().zip(STREAMS).find_map(|(name, stream)| (path == Path::new(name)).then_some(stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_paths_match() {
        for (directory, path, stream) in [
            ("/", "proc/1/fd/1", Some(Stream::Stdout)),
            ("/", "./proc//1/fd/2", Some(Stream::Stderr)),
            ("/proc", "1/fd/1", Some(Stream::Stdout)),
            ("/data", "proc/1/fd/1", None),
            ("/data", "/proc/1/fd/1", None),
            ("/", "proc/2/fd/1", None),
            ("/", "proc/1/fd/11", None),
        ] {
            assert_eq!(stream_at(directory, path), stream, "{path} in {directory}");
            assert!(stream.is_none() || may_match(path.as_bytes()), "{path}");
        }
    }
}
