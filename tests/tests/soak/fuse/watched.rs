//! A directory in which every name is a small file, and which records the threads that wait for it.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::{
    DIR_MODE, DIRECT_IO, FSYNC, GETATTR, LENGTH, LOOKUP, OFFSET, OPEN, OPENDIR, READ, READDIR, Response, STATFS, Share,
    WRITE, attributes, c_path, field, spawn_server, words,
};

const SETATTR: u32 = 4;
const FLUSH: u32 = 25;
const RELEASEDIR: u32 = 29;
/// Positions in a request.
const NODE: usize = 16;
const THREAD: usize = 32;

const ROOT_NODE: u64 = 1;
const FILE_NODE: u64 = 2;
const CONTENT: &[u8] = b"remote\n";

pub(crate) struct WatchedShare {
    pub(crate) share: Share,
    threads: Arc<Mutex<BTreeSet<String>>>,
}

impl WatchedShare {
    pub(crate) fn mount(dir: &Path) -> Self {
        std::fs::create_dir(dir).expect("a directory");
        let is_hung = Arc::new(AtomicBool::new(false));
        let share = Share { target: c_path(dir), is_hung: is_hung.clone() };
        let watched = Self { share, threads: Arc::default() };

        let threads = watched.threads.clone();
        spawn_server(dir, DIR_MODE, move |opcode, request| {
            // A thread that closes a directory does not wait for the response.
            let thread = u32::from_ne_bytes(field(request, THREAD));
            if opcode != RELEASEDIR
                && let Ok(name) = std::fs::read_to_string(format!("/proc/{thread}/comm"))
            {
                threads.lock().expect("no panic").insert(name.trim_end().to_owned());
            }
            (!is_hung.load(Ordering::Relaxed)).then(|| respond(opcode, request))
        });
        watched
    }

    /// Returns the names of the threads that have waited for a response.
    pub(crate) fn threads(&self) -> Vec<String> {
        self.threads.lock().expect("no panic").iter().cloned().collect()
    }
}

/// Returns a response that the kernel may not cache, so that each use of the directory is a request.
fn respond(opcode: u32, request: &[u8]) -> Response {
    let file = attributes(libc::S_IFREG | 0o666, CONTENT.len() as u64, 0);

    Ok(match opcode {
        GETATTR if u64::from_ne_bytes(field(request, NODE)) == ROOT_NODE => attributes(DIR_MODE, 0, 0),
        GETATTR | SETATTR => file,
        // `fuse_entry_out`: the node, its generation and the name's validity precede the attributes.
        LOOKUP => [[FILE_NODE, 0, 0].map(u64::to_ne_bytes).concat(), file].concat(),
        OPEN | OPENDIR => words(&[0, 0, DIRECT_IO, 0]),
        READ if u64::from_ne_bytes(field(request, OFFSET)) == 0 => CONTENT.to_vec(),
        WRITE => words(&[u32::from_ne_bytes(field(request, LENGTH)), 0]),
        STATFS => words(&[0; 20]),
        READ | READDIR | FLUSH | FSYNC => Vec::new(),
        _ => return Err(libc::ENOSYS),
    })
}
