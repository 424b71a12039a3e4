//! The agent's background tasks.

use husk_apiserver::BoxFuture;
use husk_util::{inherit, supervise};
use tokio::task::JoinSet;

/// Background tasks. Each returns its name if it ends.
pub(crate) type Tasks = JoinSet<&'static str>;

/// Wraps a background task so that it returns `name` when it ends, and so that its loops have the caller's supervisor.
pub(crate) fn named(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> BoxFuture<&'static str> {
    Box::pin(inherit(async move {
        work.await;
        name
    }))
}

/// Runs a loop under supervision. Each start gets a clone of `inputs`.
pub(crate) fn restartable<I: Clone, F: Future>(
    name: &'static str,
    inputs: I,
    run: impl Fn(I) -> F,
) -> impl Future<Output = F::Output> {
    supervise(name, move || run(inputs.clone()))
}
