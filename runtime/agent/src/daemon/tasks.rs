//! The agent's background tasks.

use husk_apiserver::BoxFuture;
use tokio::task::JoinSet;

/// Background tasks. Each returns its name if it ends.
pub(crate) type Tasks = JoinSet<&'static str>;

/// Wraps a background task so that it returns `name` when it ends.
pub(crate) fn named(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> BoxFuture<&'static str> {
    Box::pin(async move {
        work.await;
        name
    })
}
