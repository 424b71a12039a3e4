//! Exec: additional instances in a container's context, for probes, hooks and interactive sessions.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use husk_core::io::Outcome;
use husk_util::task::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use crate::host::guest::StateView as _;
use crate::host::signal::{self, Control};
use crate::host::stdio::{Channel, NullSink, Sink, Stdio, terminal};
use crate::instance::context::{ExecContext, GuestParts, Role};
use crate::instance::outcome::Ended;
use crate::instance::start_error::StartError;
use crate::instance::toolbox::Purpose;

/// Maximum number of bytes of output captured. The rest is discarded.
const MAX_OUTPUT: usize = 64 * 1024;

/// Maximum number of terminal input lines queued for the guest.
const MAX_QUEUED_LINES: usize = 16;

/// Standard streams of a process, each of them optional. The process blocks while an output channel is full.
#[derive(Debug, Default)]
pub struct Streams {
    /// Standard input. Closing the channel signals end of file. If `None`, the input is empty.
    pub stdin: Option<mpsc::Receiver<Bytes>>,
    /// Standard output. With a terminal it also carries standard error.
    pub stdout: Option<mpsc::Sender<Bytes>>,
    /// Standard error.
    pub stderr: Option<mpsc::Sender<Bytes>>,
    /// Whether the process sees the streams as a terminal.
    pub tty: bool,
}

/// A process started in a container by [`Container::spawn`](crate::Container::spawn). Dropping the handle kills the
/// process.
#[derive(Debug)]
pub struct Process {
    control: Control,
    ended: watch::Receiver<Option<Ended>>,
}

impl Process {
    pub(crate) async fn start(
        context: Arc<ExecContext>,
        command: &[String],
        streams: Streams,
    ) -> Result<Self, StartError> {
        let permit = context.execs.clone().try_acquire_owned().map_err(|_| {
            StartError::Exec(format!(
                "exec: this container has reached the limit of {} sessions (husk.guestExecs); close one of them",
                context.engine.bounds.execs
            ))
        })?;
        let Streams { stdin, stdout, stderr, tty } = streams;
        let output = |sender: Option<mpsc::Sender<Bytes>>| sender.map(|sender| Arc::new(Channel::new(sender, tty)));
        let stdout = output(stdout);
        let stderr = if tty { stdout.clone() } else { output(stderr) };
        let sink = |channel: &Option<Arc<Channel>>| -> Arc<dyn Sink> {
            match channel {
                Some(channel) => channel.clone(),
                None => Arc::new(NullSink),
            }
        };
        let (stdin, keystrokes, lines) = match stdin {
            Some(keystrokes) if tty => {
                let (lines, stdin) = mpsc::channel(MAX_QUEUED_LINES);
                (Some(stdin), Some(keystrokes), Some(lines))
            }
            stdin => (stdin, None, None),
        };
        let stdio = Stdio { stdin, stdout: sink(&stdout), stderr: sink(&stderr), is_terminal: tty };
        let threads = context.engine.threads().clone();
        let process = Self::start_with(context, command, stdio, [stdout.clone(), stderr], Some(permit)).await?;
        if let Some((keystrokes, lines)) = keystrokes.zip(lines) {
            threads.spawn(terminal::edit(keystrokes, lines, stdout, process.control.clone()));
        }
        Ok(process)
    }

    /// Starts the process. `channels` are flushed after it exits.
    fn start_with(
        context: Arc<ExecContext>,
        command: &[String],
        stdio: Stdio,
        channels: [Option<Arc<Channel>>; 2],
        permit: Option<OwnedSemaphorePermit>,
    ) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            if command.is_empty() {
                return Err(StartError::Exec("exec: the command is empty".into()));
            }
            // Only sessions count towards the limit.
            let purpose = if permit.is_some() { Purpose::Session } else { Purpose::ProbeOrHook };
            let (program, argv) = context.exec_program(command, purpose).await?;
            if !program.is_command() {
                let message = format!(
                    "exec: the image has no program `{}`, only an HTTP handler; use an httpGet probe or hook, or `kubectl debug`",
                    command[0]
                );
                return Err(StartError::Exec(message));
            }
            let directories = context.directories(&program, None).await?;
            let control = Control::new(program.handles_signals);
            let mut guest = context.command_guest(
                &program,
                GuestParts {
                    argv: &argv,
                    stdio,
                    signals: control.pending.clone(),
                    ready: Default::default(),
                    directories: &directories,
                },
            )?;
            let measured = context.sizing.as_ref().map(|sizing| sizing.command(command));
            guest.state_mut().meter.exec = measured.clone();

            let (ended, receiver) = watch::channel(None);
            let (stopped, started) = (control.stop.subscribe(), watch::Sender::new(true).subscribe());
            let engine = context.engine.clone();
            engine.threads().spawn(async move {
                let mut container = context.ended.subscribe();
                let mut cancelled = stopped.clone();
                let outcome = tokio::select! {
                    biased;
                    // Exec processes are killed when their container exits.
                    _ = signal::wait_for_value(&mut container) => Ended::signal(signal::KILL),
                    outcome = context.run(program, Box::new(guest), Role::Exec, started, stopped) => outcome,
                };
                drop(permit);
                if let Some(measured) = measured.filter(|_| outcome.outcome == Outcome::Code(0)) {
                    measured.has_succeeded.store(true, Ordering::Relaxed);
                }
                ended.send_replace(Some(outcome));
                tokio::select! {
                    // The process handle was dropped or killed, so there is no reader to flush to.
                    _ = signal::wait_for_value(&mut cancelled) => {}
                    () = async { for channel in channels.iter().flatten() { channel.flush().await } } => {}
                }
            });
            Ok(Self { control, ended: receiver })
        })
    }

    /// Kills the process immediately.
    pub fn kill(&self) {
        self.control.deliver(signal::KILL);
    }

    /// Waits for the process to exit, and returns its outcome and the trap details, if any. Output may still be
    /// buffered in its channels. This method is cancel safe.
    pub async fn wait(&mut self) -> (Outcome, Option<String>) {
        let Ended { outcome, detail, .. } = signal::wait_for_value(&mut self.ended).await.unwrap_or_else(Ended::lost);
        (outcome, detail)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// An instance started by [`Container::exec`](crate::Container::exec). Dropping the handle kills the instance.
#[derive(Debug)]
pub struct Exec {
    process: Process,
    output: Arc<Capture>,
}

/// Result of an exec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecOutput {
    /// How the process exited.
    pub outcome: Outcome,
    /// The first 64 KiB of stdout and stderr, interleaved in the order written.
    pub output: Vec<u8>,
    /// Whether the output was truncated.
    pub truncated: bool,
    /// Trap details, if the process trapped.
    pub detail: Option<String>,
}

impl Exec {
    pub(crate) async fn start(context: Arc<ExecContext>, command: &[String]) -> Result<Self, StartError> {
        let output = Arc::new(Capture::default());
        let stdio = Stdio { stdin: None, stdout: output.clone(), stderr: output.clone(), is_terminal: false };
        Ok(Self { process: Process::start_with(context, command, stdio, [None, None], None).await?, output })
    }

    /// Kills the instance immediately.
    pub fn kill(&self) {
        self.process.kill();
    }

    /// Waits for the instance to exit. This method is cancel safe.
    pub async fn wait(&mut self) -> ExecOutput {
        let (outcome, detail) = self.process.wait().await;
        let captured = self.output.0.lock().unwrap_or_else(PoisonError::into_inner);
        ExecOutput { outcome, output: captured.bytes.clone(), truncated: captured.truncated, detail }
    }
}

/// A sink that captures the beginning of the output.
#[derive(Debug, Default)]
struct Capture(Mutex<Captured>);

#[derive(Debug, Default)]
struct Captured {
    bytes: Vec<u8>,
    truncated: bool,
}

impl Sink for Capture {
    fn buffered_bytes(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).bytes.len()
    }

    fn write(&self, bytes: Bytes) {
        let mut captured = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let room = MAX_OUTPUT - captured.bytes.len();
        captured.truncated |= bytes.len() > room;
        captured.bytes.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }
}
