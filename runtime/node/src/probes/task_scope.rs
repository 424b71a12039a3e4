//! The background tasks that drive a connection. They are aborted with it, so that a cancelled probe leaks nothing.

use std::sync::{Arc, Mutex, PoisonError};

use husk_util::http_client::Executor;
use tokio::task::JoinSet;

/// A set of tasks that are aborted when this value is dropped.
#[derive(Default)]
pub(super) struct TaskScope(Arc<Mutex<JoinSet<()>>>);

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
    pub(super) fn spawner(&self) -> Executor {
        let tasks = Arc::clone(&self.0);
        Executor::new(move |task| spawn(&tasks, task))
    }
}

impl Drop for TaskScope {
    fn drop(&mut self) {
        // The tasks and the spawners can form a reference cycle, so abort the tasks explicitly.
        self.0.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}

fn spawn<T>(tasks: &Mutex<JoinSet<()>>, task: impl Future<Output = T> + Send + 'static) {
    tasks.lock().unwrap_or_else(PoisonError::into_inner).spawn(async move {
        let _ = task.await;
    });
}
