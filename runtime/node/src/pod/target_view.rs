//! An ephemeral container's view of its target (`targetContainerName`), in addition to the target's volumes and
//! environment (EPH-04).
//!
//! The view consists of files. `/proc/1` describes the target's process and exists while it runs.
//! `/var/log/containers/NAME.log` is its live output, in the log format of a Kubernetes node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_engine::{Mount, RawLine, next_raw_line, raw_lines};
use jiff::Timestamp;

use crate::container::logs::Output;
use crate::process::Process;

/// Size at which the log file is rewritten with only the lines that the node still holds.
const MAX_LOG_BYTES: u64 = 8 << 20;
/// Maximum number of lines that are written at once.
const BATCH: usize = 1000;
/// Maximum length of a process name in Linux's `comm`.
const MAX_COMM_LEN: usize = 15;

/// The files for one ephemeral container. They are removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct TargetView {
    dir: PathBuf,
    target: String,
    process: Process,
    output: Output,
}

/// A change to apply to the files.
enum Refresh {
    /// The target wrote these lines.
    Lines(Vec<RawLine>),
    /// The target started or exited.
    Process,
}

impl TargetView {
    /// Creates the files in a directory of the pod.
    pub(crate) fn create(dir: PathBuf, target: &str, process: Process, output: Output) -> io::Result<Self> {
        let view = Self { dir, target: target.to_owned(), process, output };
        // Remove stale files that a crash of the node left behind.
        match fs::remove_dir_all(&view.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        fs::create_dir_all(view.proc_dir())?;
        fs::create_dir_all(view.log_dir())?;
        view.reset_log(&[])?;
        view.sync_process()?;
        Ok(view)
    }

    /// Returns the mounts for the files, except at paths that the container's other mounts cover.
    pub(crate) fn mounts(&self, others: &[Mount]) -> Vec<Mount> {
        let places = [(self.proc_dir(), "/proc"), (self.log_dir(), "/var/log/containers")];
        let is_free = |place: &str| others.iter().all(|mount| !Path::new(place).starts_with(&mount.guest));
        places
            .into_iter()
            .filter(|(_, place)| is_free(place))
            .map(|(path, place)| Mount::new(path, place, true))
            .collect()
    }

    /// Keeps the files up to date until the future is dropped.
    pub(crate) async fn keep_updated(self) {
        let mut lines = self.output.log.follow();
        let mut instances = self.output.instances.subscribe();
        instances.mark_changed();
        let mut is_closed = false;
        let view = std::sync::Arc::new(self);
        loop {
            let refresh = tokio::select! {
                line = next_raw_line(&mut lines), if !is_closed => {
                    is_closed = line.is_none();
                    let mut batch = Vec::from_iter(line);
                    while batch.len() < BATCH
                        && let Ok(Some(line)) = tokio::time::timeout(Duration::ZERO, next_raw_line(&mut lines)).await
                    {
                        batch.push(line);
                    }
                    Refresh::Lines(batch)
                }
                changed = instances.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    // The next instance reopens the log.
                    is_closed = false;
                    Refresh::Process
                }
            };
            let view = view.clone();
            let done =
                tokio::task::spawn_blocking(move || view.write(&refresh).map_err(|error| (error, view.dir.clone())));
            if let Ok(Err((error, dir))) = done.await {
                tracing::debug!(folder = %dir.display(), %error, "cannot update the target view");
            }
        }
    }

    fn write(&self, refresh: &Refresh) -> io::Result<()> {
        match refresh {
            Refresh::Lines(lines) => self.append(lines),
            Refresh::Process => self.sync_process(),
        }
    }

    fn proc_dir(&self) -> PathBuf {
        self.dir.join("proc")
    }

    fn log_dir(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn log_path(&self) -> PathBuf {
        self.log_dir().join(format!("{}.log", self.target))
    }

    /// Creates or removes `/proc/1`, depending on whether the target is running.
    fn sync_process(&self) -> io::Result<()> {
        let dir = self.proc_dir().join("1");
        let is_running = self.output.instances.borrow().running().is_some();
        match (is_running, dir.exists()) {
            (true, false) => self.write_process(&dir),
            (false, true) => fs::remove_dir_all(dir),
            _ => Ok(()),
        }
    }

    fn write_process(&self, dir: &Path) -> io::Result<()> {
        let Process { command, args, env } = &self.process;
        let argv: Vec<&str> = command.iter().chain(args).map(String::as_str).collect();
        let argv = if argv.is_empty() { vec![self.target.as_str()] } else { argv };
        let name = argv[0].rsplit('/').next().unwrap_or_default();
        let name: String = name.chars().take(MAX_COMM_LEN).collect();
        let nul_terminated =
            |texts: &mut dyn Iterator<Item = String>| texts.fold(String::new(), |all, text| all + &text + "\0");
        let staging = dir.with_extension("new");
        fs::create_dir_all(&staging)?;
        fs::write(staging.join("cmdline"), nul_terminated(&mut argv.iter().map(|word| (*word).to_owned())))?;
        fs::write(
            staging.join("environ"),
            nul_terminated(&mut env.iter().map(|(name, value)| format!("{name}={value}"))),
        )?;
        fs::write(staging.join("comm"), format!("{name}\n"))?;
        fs::write(staging.join("status"), format!("Name:\t{name}\nState:\tR (running)\nPid:\t1\nPPid:\t0\n"))?;
        // Rename so that the directory appears atomically.
        fs::rename(staging, dir)
    }

    fn append(&self, lines: &[RawLine]) -> io::Result<()> {
        let mut file = File::options().append(true).open(self.log_path())?;
        if file.metadata()?.len() > MAX_LOG_BYTES {
            let last = lines.last().map_or(0, |line| line.seq);
            let known: Vec<RawLine> = raw_lines(&self.output.log).into_iter().filter(|line| line.seq <= last).collect();
            return self.reset_log(&known);
        }
        file.write_all(&format_lines(lines))
    }

    fn reset_log(&self, lines: &[RawLine]) -> io::Result<()> {
        fs::write(self.log_path(), format_lines(lines))
    }
}

impl Drop for TargetView {
    fn drop(&mut self) {
        // Anything that remains is removed with the pod.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Formats lines in the CRI log format: time, stream, partial or full tag, and text.
fn format_lines(lines: &[RawLine]) -> Vec<u8> {
    let mut text = Vec::new();
    for line in lines {
        let time = Timestamp::try_from(line.time).unwrap_or(Timestamp::UNIX_EPOCH);
        let tag = if line.partial { 'P' } else { 'F' };
        // Writing to a vector cannot fail.
        let _ = write!(text, "{time} {} {tag} ", line.stream.name());
        text.extend_from_slice(&line.text);
        text.push(b'\n');
    }
    text
}
