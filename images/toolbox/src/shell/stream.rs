//! The streams behind the shell's file descriptors.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::rc::Rc;

use guest_support::net::{self, Interest};

use crate::shell::pipe::{Pipe, ReadEnd, WriteEnd};
use crate::shell::{process, scheduler};

/// Size of one read from a descriptor. At least that of the buffer of `Stdin`, so that no data hides there from `poll`.
const READ_BYTES: usize = 16 * 1024;

thread_local! {
    /// The bytes that have been read from the container's standard input and not yet consumed.
    static STDIN: Rc<Pipe> = Rc::default();
}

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
    /// A file opened for writing, or for reading and writing.
    Output(Rc<File>),
    /// Input from memory, such as a here-document.
    Source(Rc<RefCell<Cursor<Vec<u8>>>>),
    /// Output to memory, such as that of a command substitution.
    Sink(Rc<RefCell<Vec<u8>>>),
    PipeReader(Rc<ReadEnd>),
    PipeWriter(Rc<WriteEnd>),
    /// A non-blocking connection, with the bytes that have been received and not yet consumed.
    Socket(Rc<TcpStream>, Rc<Pipe>),
}

impl Stream {
    /// Creates a stream that reads the given bytes.
    pub(crate) fn source(bytes: Vec<u8>) -> Stream {
        Stream::Source(Rc::new(RefCell::new(Cursor::new(bytes))))
    }

    /// Returns whether a read would not wait. It can serve as a condition for [`scheduler::until`].
    pub(crate) fn is_readable(&self) -> bool {
        let Some(queue) = self.queue() else { return true };
        if !queue.is_readable() {
            match self {
                Stream::Stdin if scheduler::is_any_ready(&[(0, Interest::Read)]) => fill_stdin(),
                Stream::Socket(socket, _) if scheduler::is_any_ready(&[(socket.as_raw_fd(), Interest::Read)]) => {
                    fill(&queue, &mut &**socket);
                }
                _ => {}
            }
        }
        queue.is_readable()
    }

    /// Reads one line, including its newline. Returns an empty vector at end of file.
    pub(crate) fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        process::preempt_applet();
        match self {
            Stream::Input(file) => drop(file.borrow_mut().read_until(b'\n', &mut line)?),
            Stream::Source(data) => drop(data.borrow_mut().read_until(b'\n', &mut line)?),
            _ => {
                while line.last() != Some(&b'\n') {
                    let start = line.len();
                    block_until(&mut || self.is_readable())?;
                    line.resize(start + self.queue().map_or(1, |queue| queue.line_length()), 0);
                    let count = self.read(&mut line[start..])?;
                    line.truncate(start + count);
                    if count == 0 {
                        break;
                    }
                }
            }
        }
        Ok(line)
    }

    /// Returns the queue of a stream whose input arrives over time.
    fn queue(&self) -> Option<Rc<Pipe>> {
        match self {
            Stream::Stdin => Some(STDIN.with(Rc::clone)),
            Stream::PipeReader(end) => Some(Rc::clone(&end.0)),
            Stream::Socket(_, queue) => Some(Rc::clone(queue)),
            _ => None,
        }
    }
}

/// Reads from the container's standard input, and blocks until there is something to read.
pub(crate) fn fill_stdin() {
    STDIN.with(|queue| fill(queue, &mut io::stdin()));
}

fn fill(queue: &Pipe, source: &mut dyn Read) {
    let mut bytes = vec![0; READ_BYTES];
    match source.read(&mut bytes) {
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
        result => queue.receive(result.map(|count| &bytes[..count])),
    }
}

/// Runs the other tasks until a condition holds. Fails like a closed pipe if a signal terminates the calling applet.
pub(crate) fn block_until(is_ready: &mut dyn FnMut() -> bool) -> io::Result<()> {
    if !is_ready() {
        scheduler::block_on(scheduler::until(|| process::is_applet_killed() || is_ready()));
    }
    if process::is_applet_killed() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        process::preempt_applet();
        block_until(&mut || self.is_readable())?;
        match &*self {
            Stream::Input(file) => file.borrow_mut().read(buffer),
            Stream::Output(file) => (&**file).read(buffer),
            Stream::Source(data) => data.borrow_mut().read(buffer),
            Stream::Null => Ok(0),
            _ => self.queue().ok_or_else(|| not_open_for("reading"))?.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        process::preempt_applet();
        if process::is_applet_killed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        match self {
            Stream::Stdout => io::stdout().write(bytes),
            Stream::Stderr => io::stderr().write(bytes),
            Stream::Output(file) => (&**file).write(bytes),
            Stream::Sink(sink) => sink.borrow_mut().write(bytes),
            Stream::PipeWriter(end) => end.0.write(bytes).map(|()| bytes.len()),
            Stream::Socket(socket, _) => loop {
                if let Some(count) = net::ready((&**socket).write(bytes))? {
                    return Ok(count);
                }
                block_until(&mut || scheduler::is_any_ready(&[(socket.as_raw_fd(), Interest::Write)]))?;
            },
            Stream::Null => Ok(bytes.len()),
            Stream::Stdin | Stream::Input(_) | Stream::Source(_) | Stream::PipeReader(_) => {
                Err(not_open_for("writing"))
            }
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
#[derive(Clone, Default)]
pub(crate) struct Descriptors(BTreeMap<i32, Stream>);

impl Descriptors {
    /// Returns the three standard descriptors.
    pub(crate) fn standard() -> Descriptors {
        let mut descriptors = Descriptors::default();
        for (number, stream) in [(0, Stream::Stdin), (1, Stream::Stdout), (2, Stream::Stderr)] {
            descriptors.open(number, stream);
        }
        descriptors
    }

    /// Returns the stream for descriptor `number`. A closed descriptor behaves like the null device.
    pub(crate) fn stream(&self, number: i32) -> Stream {
        self.0.get(&number).cloned().unwrap_or(Stream::Null)
    }

    /// Returns the stream for a path that names an open descriptor, such as `/dev/stdout` or `/dev/fd/63`.
    pub(crate) fn named(&self, path: &str) -> Option<Stream> {
        let number = match path {
            "/dev/stdin" => 0,
            "/dev/stdout" => 1,
            "/dev/stderr" => 2,
            _ => path.strip_prefix("/dev/fd/").or_else(|| path.strip_prefix("/proc/self/fd/"))?.parse().ok()?,
        };
        self.0.get(&number).cloned()
    }

    pub(crate) fn is_open(&self, number: i32) -> bool {
        self.0.contains_key(&number)
    }

    pub(crate) fn open(&mut self, number: i32, stream: Stream) {
        self.0.insert(number, stream);
    }

    /// Opens or closes a descriptor, and returns its previous stream.
    pub(crate) fn replace(&mut self, number: i32, stream: Option<Stream>) -> Option<Stream> {
        match stream {
            Some(stream) => self.0.insert(number, stream),
            None => self.0.remove(&number),
        }
    }
}
