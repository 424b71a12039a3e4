//! Serves a card as a single file through FUSE, for a loop device.
//!
//! If the test is killed, its threads and the unmounting of ext4 may still wait for the card. They end only when the
//! FUSE connection closes. The server's thread therefore shares neither its descriptors nor the mount namespace with
//! them, so that its own exit closes the connection and waits for nothing.

use std::ffi::CString;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::mpsc;
use std::thread;

use husk_test_support::hosts::check;
use husk_tests::card::{Card, IoError};

pub(crate) const DEVICE: &str = "/dev/fuse";

/// Opcodes and flags of `linux/fuse.h`.
const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;
const BIG_WRITES: u32 = 1 << 5;
const DIRECT_IO: u32 = 1;

const MAX_WRITE: u32 = 128 << 10;
const MODE: u32 = libc::S_IFREG | 0o600;
/// Positions in a request. The last three are those of a read or a write.
const OPCODE: usize = 4;
const ID: usize = 8;
const OFFSET: usize = 48;
const LENGTH: usize = 56;
const DATA: usize = 80;

/// Mounts a card over a file. The server ends when the file is unmounted and closed.
pub(crate) fn mount(card: Card, file: &Path) {
    let target = CString::new(file.as_os_str().as_bytes()).expect("a path");
    let (sender, mounted) = mpsc::channel();

    thread::spawn(move || {
        let connection = connect(&target);
        sender.send(()).expect("the caller waits");
        serve(&card, connection);
    });
    mounted.recv().expect("the card is mounted");
}

fn connect(target: &CString) -> File {
    // SAFETY: The calls take no pointers. They affect only this new thread, which owns no descriptor yet.
    unsafe {
        check(libc::unshare(libc::CLONE_FS));
        check(libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_UNSHARE) as libc::c_int);
    }

    let connection = File::options().read(true).write(true).open(DEVICE).expect("a FUSE connection");
    let options = format!("fd={},rootmode={MODE:o},user_id=0,group_id=0\0", connection.as_raw_fd());
    // The main thread has stayed in the original namespace.
    let original = File::open("/proc/self/ns/mnt").expect("a namespace");

    // SAFETY: All strings end with NUL, and the descriptor is open.
    unsafe {
        check(libc::mount(c"card".as_ptr(), target.as_ptr(), c"fuse".as_ptr(), 0, options.as_ptr().cast()));
        check(libc::setns(original.as_raw_fd(), libc::CLONE_NEWNS));
    }
    connection
}

fn serve(card: &Card, mut connection: File) {
    let mut buffer = vec![0; 2 * MAX_WRITE as usize];

    loop {
        let request = match connection.read(&mut buffer) {
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return,
        };

        let opcode = u32::from_ne_bytes(field(request, OPCODE));
        if matches!(opcode, FORGET | BATCH_FORGET | INTERRUPT) {
            continue;
        }

        let (errno, body) = respond(card, opcode, request).map_or_else(|errno| (errno, Vec::new()), |body| (0, body));
        let length = 16 + body.len() as u32;
        let response = [&length.to_ne_bytes()[..], &(-errno).to_ne_bytes(), &field::<8>(request, ID), &body].concat();
        // The kernel rejects the response if the requesting process has been killed.
        let _ = connection.write_all(&response);
    }
}

/// Returns the body of the response, or an error number.
fn respond(card: &Card, opcode: u32, request: &[u8]) -> Result<Vec<u8>, i32> {
    let offset = || u64::from_ne_bytes(field(request, OFFSET)) as usize;
    let length = || u32::from_ne_bytes(field(request, LENGTH));
    let mut medium = card.medium();

    let result = match opcode {
        // `fuse_init_out` of protocol 7.22: the version, read-ahead, flags, queue limits and the largest write.
        INIT => Ok(words(&[7, 22, 0, BIG_WRITES, 0, MAX_WRITE])),
        GETATTR => Ok(attributes(medium.size() as u64)),
        // `fuse_open_out`: a handle, flags and padding.
        OPEN => Ok(words(&[0, 0, DIRECT_IO, 0])),
        READ => medium.read(offset(), length() as usize),
        WRITE => medium.write(offset(), &request[DATA..]).map(|()| words(&[length(), 0])),
        FSYNC => medium.flush().map(|()| Vec::new()),
        _ => return Err(libc::ENOSYS),
    };
    result.map_err(|IoError| libc::EIO)
}

/// Returns the `fuse_attr_out` of the file.
fn attributes(size: u64) -> Vec<u8> {
    // The validity in seconds and nanoseconds, the inode, the size, the blocks and three times.
    let wide = [86_400, 0, 1, size, 0, 0, 0, 0].map(u64::to_ne_bytes).concat();
    // The nanoseconds of those times, the mode, the links, the owner, the group, the device, the block size and flags.
    [wide, words(&[0, 0, 0, MODE, 1, 0, 0, 0, 0, 0])].concat()
}

fn field<const N: usize>(request: &[u8], position: usize) -> [u8; N] {
    *request[position..].first_chunk().expect("a whole request")
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}
