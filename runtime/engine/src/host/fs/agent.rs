//! Work that a file system call needs done with the agent's credentials.

use std::io;
use std::sync::mpsc;

use husk_util::internal::task::{erase, restore};
use tokio::runtime::Handle;

/// The engine's threads, if the container's calls run with the credentials of another user.
#[derive(Clone, Debug, Default)]
pub(crate) struct AgentThreads(pub(crate) Option<Handle>);

impl AgentThreads {
    /// Runs `work` as the agent, and blocks until it has finished.
    pub(super) fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(threads) = &self.0 else { return work() };

        let work = erase(work);
        let (sender, receiver) = mpsc::channel();
        threads.spawn_blocking(erase(move || sender.send(work())));
        restore(receiver.recv().map_err(io::Error::other)?)
    }
}
