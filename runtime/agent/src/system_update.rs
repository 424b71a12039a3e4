//! System updates of a board. The agent only passes requests to worker processes and reports their status, so updates
//! cost it no memory, and a bad update file cannot crash it.

pub(crate) mod node;
mod requests;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use async_trait::async_trait;
use bytes::Bytes;
use husk_apiserver::{Objects, SystemUpdates};
use husk_update::{Operation, Reply, RunDir, Status, WORKER_SOCKET, WORKER_SUBCOMMAND};
use husk_util::supervise;
use tokio::sync::{mpsc, watch};

/// Starts the worker processes of a board.
#[derive(Clone)]
pub(crate) struct Workers {
    run_dir: RunDir,
    /// The program and its first argument. The operation follows them.
    command: (PathBuf, OsString),
}

/// The replies of a worker process.
struct Replies(mpsc::UnboundedReceiver<Reply>);

impl Workers {
    /// Returns `None` unless this machine is a board with A/B slots.
    pub(crate) fn detect() -> Option<Self> {
        let (run_dir, command) = (RunDir::default(), ("/proc/self/exe".into(), WORKER_SUBCOMMAND.into()));
        run_dir.status().is_some().then_some(Self { run_dir, command })
    }

    /// Reports the status on the Node, and carries out the Node's requests. Never returns.
    pub(crate) async fn serve_node(self, objects: Objects, node_name: String) {
        let (sender, receiver) = watch::channel(Ok(None));
        tokio::join!(
            supervise("update-status", || node::run(&self.run_dir, &objects, &node_name, &sender)),
            supervise("update-requests", || requests::run(&self, receiver.clone()))
        );
    }

    fn spawn(&self, operation: &Operation, body: Bytes) -> Replies {
        self.spawn_encoded(serde_json::to_string(operation).unwrap_or_default(), body)
    }

    fn spawn_encoded(&self, operation: String, body: Bytes) -> Replies {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut command = Command::new(&self.command.0);
        command.arg(&self.command.1).arg(&operation);
        let socket = self.run_dir.path().join(WORKER_SOCKET);

        // The kernel kills the worker when its parent thread exits, so that cannot be a thread of Tokio's pool.
        let spawned = std::thread::Builder::new().name("update".into()).spawn(move || {
            let result = match UnixStream::connect(socket) {
                Ok(stream) => request_worker(&stream, &operation, &body, &sender),
                Err(_) => run_worker(command, &body, &sender),
            };
            if let Err(error) = result {
                let _ = sender.send(Reply::Failed(format!("cannot run the update worker: {error}")));
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(%error, "cannot start a thread for the update worker");
        }
        Replies(receiver)
    }
}

/// Uses a worker that process 1 starts for this connection. A confined agent could not give one access to the card.
fn request_worker(
    mut stream: &UnixStream,
    operation: &str,
    body: &[u8],
    replies: &mpsc::UnboundedSender<Reply>,
) -> io::Result<()> {
    writeln!(stream, "{operation}")?;
    // A worker that does not read its input reports the reason in its reply.
    let _ = stream.write_all(body);
    stream.shutdown(Shutdown::Write)?;

    forward(stream, replies);
    Ok(())
}

fn forward(output: impl Read, replies: &mpsc::UnboundedSender<Reply>) {
    let lines = BufReader::new(output).lines().map_while(Result::ok);
    for reply in lines.filter_map(|line| serde_json::from_str::<Reply>(&line).ok()) {
        let _ = replies.send(reply);
    }
}

/// Runs a worker to its end, and forwards its replies.
fn run_worker(mut command: Command, body: &[u8], replies: &mpsc::UnboundedSender<Reply>) -> io::Result<()> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A worker that does not read its input reports the reason in its reply.
        let _ = input.write_all(body);
    }
    child.stdout.take().into_iter().for_each(|output| forward(output, replies));
    child.wait().map(drop)
}

impl Replies {
    async fn next(&mut self) -> Reply {
        let lost = || Reply::Failed("the update worker ended without a result; try again".into());
        self.0.recv().await.unwrap_or_else(lost)
    }
}

#[async_trait]
impl SystemUpdates for Workers {
    fn status(&self) -> Option<Status> {
        self.run_dir.status()
    }

    async fn perform(&self, operation: Operation, body: Bytes) -> Reply {
        self.spawn(&operation, body).next().await
    }

    async fn prepare_firmware(&self, action: &str) -> Reply {
        self.spawn_encoded(action.to_owned(), Bytes::new()).next().await
    }
}
