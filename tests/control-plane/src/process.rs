//! Child processes that never outlive their owner.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use rustix::process::{Signal, set_parent_process_death_signal};

/// A running program. It is killed when this value is dropped, or when the current process dies.
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Keeps the thread alive that spawned the child. Linux sends the death signal when that thread ends.
    _parent: mpsc::Sender<()>,
}

impl Process {
    /// Starts a program, and appends its output to the file `log`.
    pub fn spawn(mut command: Command, log: &Path) -> Self {
        let file = File::options().create(true).append(true).open(log).expect("a log file");
        command.stdin(Stdio::null()).stdout(file.try_clone().expect("a descriptor")).stderr(file);
        // SAFETY: The closure makes one system call and does not allocate.
        unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
        let ((spawned, result), (parent, dropped)) = (mpsc::channel(), mpsc::channel::<()>());
        thread::spawn(move || {
            let _ = spawned.send(command.spawn().map_err(|error| format!("{:?}: {error}", command.get_program())));
            let _ = dropped.recv();
        });
        let child = result.recv().expect("a result").unwrap_or_else(|error| panic!("cannot start {error}"));
        Self { child, log: log.to_owned(), _parent: parent }
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Panics with the end of the log if the program has exited.
    pub fn assert_running(&mut self) {
        if let Ok(Some(status)) = self.child.try_wait() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(20)..].join("\n");
            panic!("{}: the program exited ({status}):\n{tail}", self.log.display());
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
