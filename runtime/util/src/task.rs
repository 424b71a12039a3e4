//! Wrappers for spawning tasks. tokio's spawn functions are monomorphised for each future and closure type, which adds
//! a kilobyte or two to the binary each time, so these wrappers pass boxes.

use std::any::Any;
use std::pin::Pin;

use tokio::task::{JoinError, JoinHandle};

/// Like [`tokio::spawn`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(Box::pin(task) as Pin<Box<dyn Future<Output = ()> + Send>>)
}

/// Like [`tokio::task::spawn_blocking`], for callers that do not wait for the result.
pub fn detach(work: impl FnOnce() + Send + 'static) {
    drop(spawn_blocking(work));
}

/// Like [`tokio::task::spawn_blocking`]. The work starts immediately, without the future being polled.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let working = spawn_boxed(work);
    async { working.await.map(|done| *done.downcast().expect("the box holds the closure's return type")) }
}

fn spawn_boxed(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(|| {
        let output = work();
        // Periodic work keeps some of the pool's threads alive.
        crate::stack::trim_stack_if_due();
        output
    })
}
