//! Tasks. tokio is compiled anew for each type of future and closure that it is given, a kilobyte or two of a board each time: here it
//! is given boxes.

use std::any::Any;

use husk_apiserver::BoxFuture;
use tokio::task::{JoinError, JoinHandle};

/// As [`tokio::spawn`].
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(Box::pin(task) as BoxFuture<()>)
}

/// As [`tokio::task::spawn_blocking`], for who doesn't wait for it.
pub(crate) fn detach(work: impl FnOnce() + Send + 'static) {
    drop(spawn_blocking(work));
}

/// As [`tokio::task::spawn_blocking`]: it begins at once.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let working = tokio::task::spawn_blocking(work);
    async { working.await.map(|done| *done.downcast().expect("what was put in")) }
}
