//! Pipes between tasks.
//!
//! A writer that can be suspended waits while the pipe is full. An applet cannot be suspended, so its output is
//! buffered in full if the reader is another such applet. If that output never ends, as with `yes`, the pipe is cut
//! after [`MAX_ENDLESS_BYTES`], and the pipeline fails if its result depends on the missing part.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::rc::Rc;

use super::{process, scheduler};
use crate::shell::stream::{Stream, block_until};

/// Number of bytes at which a pipe is full, as on Linux.
pub(super) const CAPACITY: usize = 64 * 1024;
/// Maximum number of buffered bytes of an output that never ends.
pub(super) const MAX_ENDLESS_BYTES: usize = 4 * CAPACITY;

/// The state of the command that reads a pipe.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reader {
    #[default]
    Running,
    /// An applet that may not start before the pipe is closed or a line is complete.
    AwaitsEnd,
    /// `head`, which starts when the pipe holds all that it needs.
    AwaitsAmount,
    Closed,
}

/// A queue of bytes.
#[derive(Default)]
pub(crate) struct Pipe {
    pub(super) bytes: RefCell<VecDeque<u8>>,
    pub(super) reader: Cell<Reader>,
    /// Whether the last writer has closed the pipe.
    pub(super) is_closed: Cell<bool>,
    /// Whether the writer's output never ends.
    pub(super) is_endless: Cell<bool>,
    pub(super) is_cut: Cell<bool>,
    pub(super) was_read_to_end: Cell<bool>,
    /// An end of file or an error from a descriptor. It is reported once, because a terminal can continue afterwards.
    event: RefCell<Option<io::Result<usize>>>,
}

/// The end of a pipe that all readers share.
pub(crate) struct ReadEnd(pub(crate) Rc<Pipe>);

/// The end of a pipe that all writers share.
pub(crate) struct WriteEnd(pub(crate) Rc<Pipe>);

impl Drop for ReadEnd {
    fn drop(&mut self) {
        self.0.reader.set(Reader::Closed);
        self.0.bytes.take();
    }
}

impl Drop for WriteEnd {
    fn drop(&mut self) {
        self.0.is_closed.set(true);
    }
}

impl Pipe {
    /// Returns the reading and the writing end. Call it once for each pipe.
    pub(super) fn ends(self: &Rc<Pipe>) -> (Stream, Stream) {
        (Stream::PipeReader(Rc::new(ReadEnd(Rc::clone(self)))), Stream::PipeWriter(Rc::new(WriteEnd(Rc::clone(self)))))
    }

    pub(crate) fn is_readable(&self) -> bool {
        !self.bytes.borrow().is_empty() || self.is_closed.get() || self.event.borrow().is_some()
    }

    /// Returns whether a writer should wait for the reader.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.borrow().len() >= CAPACITY && self.reader.get() == Reader::Running
    }

    /// Returns the number of buffered bytes up to and including the first newline, but at least 1.
    pub(crate) fn line_length(&self) -> usize {
        let bytes = self.bytes.borrow();
        bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len().max(1), |index| index + 1)
    }

    /// Stores the result of a read from a descriptor.
    pub(crate) fn receive(&self, result: io::Result<&[u8]>) {
        match result {
            Ok(bytes) if !bytes.is_empty() => self.bytes.borrow_mut().extend(bytes),
            result => *self.event.borrow_mut() = Some(result.map(|_| 0)),
        }
    }

    /// Reads from a pipe that [is readable](Self::is_readable).
    pub(crate) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut bytes = self.bytes.borrow_mut();
        if bytes.is_empty() && !buffer.is_empty() {
            self.was_read_to_end.set(true);
            return self.event.take().unwrap_or(Ok(0));
        }
        bytes.read(buffer)
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        if self.reader.get() == Reader::Closed || self.is_cut.get() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let before = self.bytes.borrow().len();
        self.bytes.borrow_mut().extend(bytes);
        if before / CAPACITY == (before + bytes.len()) / CAPACITY || !process::is_in_applet() {
            return Ok(());
        }
        scheduler::run_ready();
        if self.is_endless.get() {
            // On top of another applet, waiting could deadlock, because that applet may be the reader.
            block_until(&mut || !self.is_full() || scheduler::is_nested())?;
            self.is_cut
                .set(self.bytes.borrow().len() >= MAX_ENDLESS_BYTES && self.reader.get() != Reader::AwaitsAmount);
        }
        Ok(())
    }
}
