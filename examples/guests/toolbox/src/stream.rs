//! The streams behind the shell's file descriptors.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::rc::Rc;

/// A source or destination of bytes. Clones share the position, as duplicated descriptors do.
#[derive(Clone)]
pub(crate) enum Stream {
    /// The null device: reads return end of file and writes are discarded.
    Null,
    /// The container's standard input.
    Stdin,
    /// The container's standard output.
    Stdout,
    /// The container's standard error.
    Stderr,
    /// A file opened for reading.
    Input(Rc<RefCell<BufReader<File>>>),
    /// A file opened for writing.
    Output(Rc<File>),
    /// The output of the previous pipeline stage, or a here-document.
    Source(Rc<RefCell<Data>>),
    /// Output that is buffered for the next pipeline stage or for a command substitution.
    Sink(Rc<RefCell<Vec<u8>>>),
    /// A streaming stage, which processes each line as it is written.
    Live(Rc<dyn LineSink>),
}

/// An in-memory input buffer.
pub(crate) struct Data {
    bytes: Cursor<Vec<u8>>,
    was_read_to_end: bool,
}

impl Data {
    fn read_tracking_eof(&mut self, read: impl FnOnce(&mut Cursor<Vec<u8>>) -> io::Result<usize>) -> io::Result<usize> {
        let count = read(&mut self.bytes)?;
        self.was_read_to_end |= count == 0;
        Ok(count)
    }
}

/// A consumer that processes lines as they are written.
pub(crate) trait LineSink {
    /// Accepts bytes, which need not be whole lines.
    fn write_bytes(&self, bytes: &[u8]) -> io::Result<()>;
}

impl Stream {
    /// Creates a stream that reads the given bytes.
    pub(crate) fn source(bytes: Vec<u8>) -> Stream {
        Stream::Source(Rc::new(RefCell::new(Data { bytes: Cursor::new(bytes), was_read_to_end: false })))
    }

    /// Returns whether a read from this in-memory source has returned end of file.
    pub(crate) fn was_read_to_end(&self) -> bool {
        matches!(self, Stream::Source(data) if data.borrow().was_read_to_end)
    }

    /// Reads one line, including its newline. Returns an empty vector at end of file.
    pub(crate) fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        match self {
            Stream::Stdin => io::stdin().lock().read_until(b'\n', &mut line)?,
            Stream::Input(file) => file.borrow_mut().read_until(b'\n', &mut line)?,
            Stream::Source(data) => data.borrow_mut().read_tracking_eof(|bytes| bytes.read_until(b'\n', &mut line))?,
            Stream::Null => 0,
            Stream::Stdout | Stream::Stderr | Stream::Output(_) | Stream::Sink(_) | Stream::Live(_) => {
                return Err(not_open_for("reading"));
            }
        };
        Ok(line)
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Stdin => io::stdin().lock().read(buffer),
            Stream::Input(file) => file.borrow_mut().read(buffer),
            Stream::Source(data) => data.borrow_mut().read_tracking_eof(|bytes| bytes.read(buffer)),
            Stream::Null => Ok(0),
            Stream::Stdout | Stream::Stderr | Stream::Output(_) | Stream::Sink(_) | Stream::Live(_) => {
                Err(not_open_for("reading"))
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Stdout => io::stdout().write(bytes),
            Stream::Stderr => io::stderr().write(bytes),
            Stream::Output(file) => (&**file).write(bytes),
            Stream::Sink(sink) => sink.borrow_mut().write(bytes),
            Stream::Live(sink) => sink.write_bytes(bytes).map(|()| bytes.len()),
            Stream::Null => Ok(bytes.len()),
            Stream::Stdin | Stream::Input(_) | Stream::Source(_) => Err(not_open_for("writing")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Stdout => io::stdout().flush(),
            Stream::Stderr => io::stderr().flush(),
            _ => Ok(()),
        }
    }
}

fn not_open_for(direction: &str) -> io::Error {
    io::Error::other(format!("bad file descriptor: not open for {direction}"))
}

/// The open descriptors, by number.
#[derive(Clone)]
pub(crate) struct Descriptors(BTreeMap<i32, Stream>);

impl Descriptors {
    /// Returns the three standard descriptors.
    pub(crate) fn standard() -> Descriptors {
        Descriptors(BTreeMap::from([(0, Stream::Stdin), (1, Stream::Stdout), (2, Stream::Stderr)]))
    }

    /// Returns the stream for descriptor `number`. A closed descriptor behaves like the null device.
    pub(crate) fn stream(&self, number: i32) -> Stream {
        self.0.get(&number).cloned().unwrap_or(Stream::Null)
    }

    pub(crate) fn is_open(&self, number: i32) -> bool {
        self.0.contains_key(&number)
    }

    pub(crate) fn open(&mut self, number: i32, stream: Stream) {
        self.0.insert(number, stream);
    }

    pub(crate) fn close(&mut self, number: i32) {
        self.0.remove(&number);
    }
}
