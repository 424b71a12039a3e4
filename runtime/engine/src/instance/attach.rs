//! Attaching clients to a container's main process (`kubectl attach`). The process's output is copied to its log and to
//! the attached clients, and their input is forwarded to its stdin.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;

use crate::host::stdio::output::{ContainerOutput, Reader};
use crate::host::stdio::{Channel, terminal};
use crate::instance::container::Container;
use crate::instance::exec::Streams;
use crate::instance::outcome::Ended;

/// Time for which a client stays attached after the end of its input, so that it receives the container's response.
const RESPONSE_TIME: Duration = Duration::from_secs(2);

/// A client's attachment to a container's standard streams. Dropping it detaches the client.
#[derive(Debug)]
pub struct Attached {
    ended: watch::Receiver<Option<Ended>>,
    is_stuck: watch::Sender<bool>,
    /// Set when the client's input has been forwarded to its end, unless that closes the container's stdin.
    is_input_over: watch::Receiver<bool>,
    outputs: [Arc<ContainerOutput>; 2],
    stdin_task: Option<AbortHandle>,
}

/// The reason why an attachment ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detached {
    /// The container exited. Its output may still be buffered in the channels.
    Ended,
    /// The client stopped reading and blocked the container for too long.
    Stuck,
}

impl Attached {
    /// Attaches `streams` to the container. If `stdin_once` is set, the container's stdin closes when the client's
    /// does.
    pub(crate) fn new(container: &Container, streams: Streams, stdin_once: bool) -> Self {
        let Streams { stdin, stdout, stderr, tty } = streams;
        // The container's `tty` setting decides, not the client's: terminal processing would corrupt the output of a
        // program that has no terminal.
        let is_terminal = container.0.context.config.tty;
        let channel = |sender: mpsc::Sender<Bytes>| Arc::new(Channel::new(sender, is_terminal));
        // A terminal merges stderr into stdout.
        let stderr = if tty { stdout.clone() } else { stderr };
        let stdout = stdout.map(channel);
        let stderr = stderr.filter(|_| !is_terminal).map(channel);
        let is_stuck = watch::Sender::new(false);
        for (output, channel) in [(&container.0.stdout, &stdout), (&container.0.stderr, &stderr)] {
            if let Some(channel) = channel {
                output.attach(Reader { channel: channel.clone(), is_stuck: is_stuck.clone() });
            }
        }
        let (input_over, is_input_over) = watch::channel(false);
        let stdin_task = stdin.zip(container.stdin()).map(|(stdin, input)| {
            let stdin_guard = stdin_once.then(|| StdinGuard(container.clone()));
            let control = container.0.control.clone();
            let stdin_task = container.0.context.engine.threads().spawn(async move {
                let _stdin_guard = stdin_guard;
                if is_terminal {
                    terminal::edit(stdin, input, stdout, control).await;
                } else {
                    forward(stdin, input).await;
                }
                input_over.send_replace(!stdin_once);
            });
            stdin_task.abort_handle()
        });

        let outputs = [container.0.stdout.clone(), container.0.stderr.clone()];
        Self { ended: container.0.context.ended.subscribe(), is_stuck, is_input_over, outputs, stdin_task }
    }

    /// Waits until the attachment ends. This method is cancel safe.
    pub async fn wait(&mut self) -> Detached {
        let mut is_stuck = self.is_stuck.subscribe();
        tokio::select! {
            biased;
            _ = self.ended.wait_for(Option::is_some) => Detached::Ended,
            Ok(_) = is_stuck.wait_for(|is_stuck| *is_stuck) => Detached::Stuck,
        }
    }

    /// Like [`wait`](Self::wait), but without `stdinOnce` the end of the client's input also ends the attachment, as in
    /// Kubernetes. The result is then `None`, and the client's output channels are closed.
    pub async fn wait_or_detach(mut self) -> Option<Detached> {
        let mut is_input_over = self.is_input_over.clone();
        let input_over = async {
            is_input_over.wait_for(|is_over| *is_over).await.ok()?;
            tokio::time::sleep(RESPONSE_TIME).await;
            Some(())
        };
        tokio::select! {
            biased;
            detached = self.wait() => return Some(detached),
            Some(()) = input_over => {}
        }

        for output in &self.outputs {
            if let Some(channel) = output.detach(&self.is_stuck) {
                channel.flush().await;
            }
        }
        None
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        if let Some(stdin_task) = &self.stdin_task {
            stdin_task.abort();
        }
    }
}

/// Guard that closes a container's stdin on drop.
struct StdinGuard(Container);

impl Drop for StdinGuard {
    fn drop(&mut self) {
        self.0.close_stdin();
    }
}

async fn forward(mut from: mpsc::Receiver<Bytes>, to: mpsc::Sender<Bytes>) {
    while let Some(bytes) = from.recv().await {
        if to.send(bytes).await.is_err() {
            return;
        }
    }
}
