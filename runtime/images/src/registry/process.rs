//! Pulls in a child process with resource limits, because a registry's responses and an image's contents are
//! untrusted. The child is killed when the caller goes away, and its memory is released when it exits.
//!
//! The child reads the request from standard input, and writes progress and the result to standard output, one message
//! per line.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, fs};

use husk_engine::{Child, Image};
use rustix::process::{Resource, Rlimit};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::error::Elapsed;

use super::failure::{Failure, PullErrorKind, PullFailure};
use super::pull::{Progress, Pull};
use crate::Imported;

/// Memory limit of the child in bytes. It must hold a whole module for validation.
const MEMORY_LIMIT: u64 = Image::MAX_MODULE + (128 << 20);
/// Nice value of the child: lower priority than the agent, and no higher than any guest.
const NICE: i32 = 5;
/// Maximum size of a request in bytes.
const MAX_REQUEST_BYTES: u64 = 8 << 20;
/// Maximum number of bytes read of one message on standard output, and of standard error.
const MAX_LINE_BYTES: u64 = 1 << 20;
const MAX_STDERR_BYTES: u64 = 16 << 10;
/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Time without a message after which the child is killed. Its own timeouts do not cover a lock, a dead disk or a
/// response that trickles, and other pulls wait for it. Unpacking a large image on a slow card must fit.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Environment variables that are passed to the child.
const VARIABLES: [&str; 10] = [
    "ALL_PROXY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "all_proxy",
    "https_proxy",
    "http_proxy",
    "no_proxy",
];

/// A program that pulls images by calling [`run_pull_worker`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Puller {
    /// Path of the program.
    pub program: PathBuf,
    /// Arguments of the program.
    pub arguments: Vec<OsString>,
}

/// A message from the child, sent as one line.
#[derive(Debug, Serialize, Deserialize)]
enum ChildMessage {
    Progress(Progress),
    Done(Imported),
    Failed(Failure),
}

/// Runs the pull that is requested on standard input, under resource limits. This is the entry point of a [`Puller`]
/// program.
#[must_use = "this is the exit code of the process"]
pub fn run_pull_worker() -> ExitCode {
    let mut last_report = Instant::now();
    let mut progress = |progress: Progress| {
        if last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            send(&ChildMessage::Progress(progress));
        }
    };
    let message = match limit_this_process().and_then(|()| read_request()) {
        Ok(request) => {
            #[cfg(target_os = "linux")]
            if request.is_confined {
                // A rule needs its directory to exist. The pull reports the cause if it does not.
                let _ = crate::ImageStore::at(&request.store).create_dirs();
                husk_confine::confine_puller(&request.store, &request.trusted_keys);
            }
            request.run_until(None, &mut progress).map_or_else(ChildMessage::Failed, ChildMessage::Done)
        }
        Err(error) => ChildMessage::Failed(Failure::new(PullErrorKind::Node, error.to_string())),
    };
    send(&message);
    ExitCode::SUCCESS
}

fn send(message: &ChildMessage) {
    // Ignore write errors: if the parent is gone, this process is killed as well.
    let Ok(mut line) = serde_json::to_vec(message) else { return };
    line.push(b'\n');
    let _ = io::stdout().lock().write_all(&line).and_then(|()| io::stdout().flush());
}

fn read_request() -> io::Result<Pull> {
    let mut text = Vec::new();
    io::stdin().lock().take(MAX_REQUEST_BYTES).read_to_end(&mut text)?;
    serde_json::from_slice(&text)
        .map_err(|_| io::Error::other("this command is internal to the agent; to pull an image, use `husk image pull`"))
}

/// Applies the resource limits, lowers the priority, and arranges for this process to be killed when its parent exits.
fn limit_this_process() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let _ = rustix::process::nice(NICE);
    // Make the OOM killer choose this process before any pod and the agent.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    // Core dumps are disabled because the memory holds passwords.
    for (resource, bound) in [(Resource::Data, MEMORY_LIMIT), (Resource::Core, 0)] {
        let before = rustix::process::getrlimit(resource);
        let lower = |before: Option<u64>| Some(before.map_or(bound, |before| before.min(bound)));
        let limit = Rlimit { current: lower(before.maximum), maximum: lower(before.maximum) };
        rustix::process::setrlimit(resource, limit)?;
    }
    Ok(())
}

impl Puller {
    /// Pulls an image in a child process and blocks until it is done.
    ///
    /// # Errors
    /// Returns the reason why the pull failed.
    pub fn run(&self, request: &Pull, progress: &mut (dyn FnMut(Progress) + Send)) -> Result<Imported, PullFailure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error| PullFailure::new(PullErrorKind::Node, format!("cannot start Tokio: {error}")))?;
        runtime.block_on(self.pull(request, progress)).map_err(|failure| failure.reported)
    }

    /// Pulls an image in a child process. Dropping the future kills the child.
    pub(crate) async fn pull(
        &self,
        request: &Pull,
        progress: &mut (dyn FnMut(Progress) + Send),
    ) -> Result<Imported, Failure> {
        let spawn_error = |error: io::Error| {
            Failure::new(
                PullErrorKind::Node,
                format!("can't start {} to pull an image: {error}", self.program.display()),
            )
        };
        let text = serde_json::to_vec(request).map_err(|error| spawn_error(error.into()))?;
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).env_clear().current_dir("/");
        command.envs(VARIABLES.iter().filter_map(|name| Some((name, env::var_os(name)?))));
        let mut process = Child::spawn(command, None).map_err(spawn_error)?;
        let (stdin, stdout, stderr) = (process.stdin.take(), process.stdout.take(), process.stderr.take());
        let write_request = async move {
            // Ignore write errors: a child that exits before reading everything reports the reason itself.
            if let Some(mut stdin) = stdin {
                let _ = stdin.write_all(&text).await;
            }
            Ok(())
        };
        let answers = async move {
            let mut answers = MessageReader::default();
            if let Some(mut stdout) = stdout {
                answers.read_all(&mut stdout, progress).await?;
            }
            Ok(answers.result)
        };
        let stderr_text = async move {
            let mut stderr_text = Vec::new();
            if let Some(stderr) = stderr {
                let _ = stderr.take(MAX_STDERR_BYTES).read_to_end(&mut stderr_text).await;
            }
            Ok(String::from_utf8_lossy(&stderr_text).trim().to_owned())
        };
        let ((), result, stderr_text) =
            tokio::try_join!(write_request, answers, stderr_text).map_err(|_: Elapsed| {
                let message =
                    format!("the pull process made no progress for {SILENCE_TIMEOUT:?}; check the disk and the link");
                Failure::new(PullErrorKind::Node, message)
            })?;
        let status = process.wait().await.map_err(spawn_error)?;
        match result {
            Some(ChildMessage::Done(imported)) => Ok(imported),
            Some(ChildMessage::Failed(failure)) => Err(failure),
            _ => {
                let why = match stderr_text.contains("memory allocation of") {
                    true => {
                        format!("the pull needs more than {MEMORY_LIMIT} bytes of memory, which is its limit")
                    }
                    false => format!("the pull process ended with {status}: {stderr_text}"),
                };
                Err(Failure::new(PullErrorKind::Node, why))
            }
        }
    }
}

/// Parser for the child's output. The line length is limited, because the child processes untrusted input.
#[derive(Default)]
struct MessageReader {
    line: Vec<u8>,
    result: Option<ChildMessage>,
}

impl MessageReader {
    async fn read_all(
        &mut self,
        from: &mut (impl tokio::io::AsyncRead + Unpin),
        progress: &mut (dyn FnMut(Progress) + Send),
    ) -> Result<(), Elapsed> {
        let mut buffer = [0; 4096];
        while let Ok(read @ 1..) = tokio::time::timeout(SILENCE_TIMEOUT, from.read(&mut buffer)).await? {
            for byte in &buffer[..read] {
                match byte {
                    b'\n' => {
                        match serde_json::from_slice(&self.line) {
                            Ok(ChildMessage::Progress(update)) => progress(update),
                            Ok(message) => self.result = Some(message),
                            // Ignore a line that is not a message.
                            Err(_) => {}
                        }
                        self.line.clear();
                    }
                    byte if (self.line.len() as u64) < MAX_LINE_BYTES => self.line.push(*byte),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_child_fails_the_pull() {
        let image = "registry.test/app:1".parse().expect("a name");
        let request = Pull::without_store(&image, &Default::default(), &Default::default(), &Default::default())
            .expect("a request");
        let puller = Puller { program: "/bin/sleep".into(), arguments: vec!["100".into()] };

        let failure = puller.pull(&request, &mut |_| {}).await.expect_err("a timeout");
        assert!(failure.reported.message.contains("made no progress"), "{failure:?}");
    }
}
