//! FUSE servers: a card as a single file for a loop device, and a directory that hangs.
//!
//! If the test is killed, its threads and the unmounting of ext4 may still wait for the card. They end only when the
//! FUSE connection closes. The server's thread therefore shares neither its descriptors nor the mount namespace with
//! them, so that its own exit closes the connection and waits for nothing.

mod watched;

use std::ffi::CString;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use husk_test_support::hosts::check;
use husk_tests::card::{Card, IoError};

pub(crate) use self::watched::WatchedShare;

pub(crate) const DEVICE: &str = "/dev/fuse";

/// Opcodes and flags of `linux/fuse.h`.
const LOOKUP: u32 = 1;
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const OPENDIR: u32 = 27;
const READDIR: u32 = 28;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
const BIG_WRITES: u32 = 1 << 5;
const DIRECT_IO: u32 = 1;

const MAX_WRITE: u32 = 128 << 10;
const FILE_MODE: u32 = libc::S_IFREG | 0o600;
const DIR_MODE: u32 = libc::S_IFDIR | 0o777;
/// Positions in a request. The last three are those of a read or a write.
const OPCODE: usize = 4;
const ID: usize = 8;
const OFFSET: usize = 48;
const LENGTH: usize = 56;
const DATA: usize = 80;

/// The body of a response, or an error number.
type Response = Result<Vec<u8>, i32>;

/// A mounted directory in which looking up a file never returns, as on a stuck disk.
pub(crate) struct Share {
    target: CString,
    is_hung: Arc<AtomicBool>,
}

impl Share {
    pub(crate) fn mount(dir: &Path) -> Self {
        std::fs::create_dir(dir).expect("a directory");
        let is_hung = Arc::new(AtomicBool::new(false));
        let share = Self { target: c_path(dir), is_hung: is_hung.clone() };

        spawn_server(dir, DIR_MODE, move |opcode, _| match opcode {
            _ if is_hung.load(Ordering::Relaxed) => None,
            LOOKUP => None,
            GETATTR => Some(Ok(attributes(DIR_MODE, 0, 0))),
            // `fuse_statfs_out` and `fuse_open_out`.
            STATFS => Some(Ok(words(&[0; 20]))),
            OPENDIR => Some(Ok(words(&[0; 4]))),
            READDIR => Some(Ok(Vec::new())),
            _ => Some(Err(libc::ENOSYS)),
        });
        share
    }

    /// Leaves all further requests unanswered, like a dead file server.
    pub(crate) fn hang(&self) {
        self.is_hung.store(true, Ordering::Relaxed);
    }
}

impl Drop for Share {
    /// Aborts the unanswered requests. Until then, not even SIGKILL ends a process that waits for one.
    fn drop(&mut self) {
        // SAFETY: The string ends with NUL.
        unsafe { libc::umount2(self.target.as_ptr(), libc::MNT_FORCE | libc::MNT_DETACH) };
    }
}

/// Mounts a card over a file. The server ends when the file is unmounted and closed.
pub(crate) fn mount(card: Card, file: &Path) {
    spawn_server(file, FILE_MODE, move |opcode, request| Some(respond(&card, opcode, request)));
}

/// Mounts a file system whose root has this mode. A request for which `respond` returns `None` hangs.
fn spawn_server(target: &Path, mode: u32, respond: impl Fn(u32, &[u8]) -> Option<Response> + Send + 'static) {
    let target = c_path(target);
    let (sender, mounted) = mpsc::channel();

    thread::spawn(move || {
        let connection = connect(&target, mode);
        sender.send(()).expect("the caller waits");
        serve(connection, respond);
    });
    mounted.recv().expect("mounted");
}

fn c_path(path: &Path) -> CString {
    CString::new(path.as_os_str().as_bytes()).expect("a path")
}

fn connect(target: &CString, mode: u32) -> File {
    // SAFETY: The calls take no pointers. They affect only this new thread, which owns no descriptor yet.
    unsafe {
        check(libc::unshare(libc::CLONE_FS));
        check(libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_UNSHARE) as libc::c_int);
    }

    let connection = File::options().read(true).write(true).open(DEVICE).expect("a FUSE connection");
    let options = format!("fd={},rootmode={mode:o},user_id=0,group_id=0\0", connection.as_raw_fd());
    // The main thread has stayed in the original namespace.
    let original = File::open("/proc/self/ns/mnt").expect("a namespace");

    // SAFETY: All strings end with NUL, and the descriptor is open.
    unsafe {
        check(libc::mount(c"card".as_ptr(), target.as_ptr(), c"fuse".as_ptr(), 0, options.as_ptr().cast()));
        check(libc::setns(original.as_raw_fd(), libc::CLONE_NEWNS));
    }
    connection
}

fn serve(mut connection: File, respond: impl Fn(u32, &[u8]) -> Option<Response>) {
    let mut buffer = vec![0; 2 * MAX_WRITE as usize];

    loop {
        let request = match connection.read(&mut buffer) {
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return,
        };

        let response = match u32::from_ne_bytes(field(request, OPCODE)) {
            FORGET | BATCH_FORGET | INTERRUPT => None,
            // `fuse_init_out` of protocol 7.22: the version, read-ahead, flags, queue limits and the largest write.
            INIT => Some(Ok(words(&[7, 22, 0, BIG_WRITES, 0, MAX_WRITE]))),
            opcode => respond(opcode, request),
        };
        let Some(response) = response else { continue };

        let (errno, body) = response.map_or_else(|errno| (errno, Vec::new()), |body| (0, body));
        let length = 16 + body.len() as u32;
        let response = [&length.to_ne_bytes()[..], &(-errno).to_ne_bytes(), &field::<8>(request, ID), &body].concat();
        // The kernel rejects the response if the requesting process has been killed.
        let _ = connection.write_all(&response);
    }
}

fn respond(card: &Card, opcode: u32, request: &[u8]) -> Response {
    let offset = || u64::from_ne_bytes(field(request, OFFSET)) as usize;
    let length = || u32::from_ne_bytes(field(request, LENGTH));
    let mut medium = card.medium();

    let result = match opcode {
        GETATTR => Ok(attributes(FILE_MODE, medium.size() as u64, 86_400)),
        // `fuse_open_out`: a handle, flags and padding.
        OPEN => Ok(words(&[0, 0, DIRECT_IO, 0])),
        READ => medium.read(offset(), length() as usize),
        WRITE => medium.write(offset(), &request[DATA..]).map(|()| words(&[length(), 0])),
        FSYNC => medium.flush().map(|()| Vec::new()),
        _ => return Err(libc::ENOSYS),
    };
    result.map_err(|IoError| libc::EIO)
}

/// Returns the `fuse_attr_out` of the root.
fn attributes(mode: u32, size: u64, valid_seconds: u64) -> Vec<u8> {
    // The validity in seconds and nanoseconds, the inode, the size, the blocks and three times.
    let wide = [valid_seconds, 0, 1, size, 0, 0, 0, 0].map(u64::to_ne_bytes).concat();
    // The nanoseconds of those times, the mode, the links, the owner, the group, the device, the block size and flags.
    [wide, words(&[0, 0, 0, mode, 1, 0, 0, 0, 0, 0])].concat()
}

fn field<const N: usize>(request: &[u8], position: usize) -> [u8; N] {
    *request[position..].first_chunk().expect("a whole request")
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}
