//! The background tasks that drive a connection. They are aborted with it, so that a cancelled probe leaks nothing.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::task::JoinSet;

/// A set of tasks that are aborted when this value is dropped.
#[derive(Default)]
pub(super) struct TaskScope(Arc<Mutex<JoinSet<()>>>);

/// An executor that adds tasks to the set, which HTTP/2 needs while the connection runs.
#[derive(Clone)]
pub(super) struct Spawner(Arc<Mutex<JoinSet<()>>>);

impl TaskScope {
    /// Creates a scope that drives the given connection.
    pub(super) fn with_connection<T>(connection: impl Future<Output = T> + Send + 'static) -> Self {
        let scope = Self::default();
        scope.drive(connection);
        scope
    }

    /// Spawns a task that drives a connection. Its errors are reported to the caller that awaits the response.
    pub(super) fn drive<T>(&self, connection: impl Future<Output = T> + Send + 'static) {
        spawn(&self.0, connection);
    }

    /// Returns an executor for the connection's additional tasks.
    pub(super) fn spawner(&self) -> Spawner {
        Spawner(Arc::clone(&self.0))
    }
}

impl Drop for TaskScope {
    fn drop(&mut self) {
        // The tasks and the spawners can form a reference cycle, so abort the tasks explicitly.
        self.0.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, task: F) {
        spawn(&self.0, task);
    }
}

fn spawn<T>(tasks: &Mutex<JoinSet<()>>, task: impl Future<Output = T> + Send + 'static) {
    tasks.lock().unwrap_or_else(PoisonError::into_inner).spawn(async move {
        let _ = task.await;
    });
}
