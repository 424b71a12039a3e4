//! Starts update workers for the agent, which has no access to the card itself.

use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;
use std::{fs, io, thread};

use husk_update::{RunDir, WORKER_SOCKET, WORKER_SUBCOMMAND};

use super::worker::ON_STANDARD_INPUT;
use crate::journal::log;
use crate::system::child;

/// Delay after a failure, which is most likely a shortage of memory.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts a thread that gives each connection its own worker.
pub(super) fn start() {
    let path = RunDir::default().path().join(WORKER_SOCKET);
    let listener = fs::create_dir_all(RunDir::default().path()).and_then(|()| UnixListener::bind(&path));
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => return log(format_args!("update: {}: {error}", path.display())),
    };
    let _ = fs::set_permissions(&path, fs::Permissions::from_mode(0o600));

    thread::spawn(move || {
        for stream in listener.incoming() {
            if let Err(error) = stream.and_then(start_worker) {
                log(format_args!("update: cannot start a worker: {error}"));
                thread::sleep(RETRY_DELAY);
            }
        }
    });
}

fn start_worker(stream: UnixStream) -> io::Result<()> {
    let socket = OwnedFd::from(stream);
    // The main thread reaps it.
    child::husk(&[WORKER_SUBCOMMAND, ON_STANDARD_INPUT]).stdin(socket.try_clone()?).stdout(socket).spawn().map(drop)
}
