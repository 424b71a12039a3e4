//! The loop of every controller: list, watch, reconcile, and start again after an error or a stall.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Peekable, unfold};
use futures_util::{FutureExt as _, StreamExt as _};
use husk_util::{Backoff, RestartableLoop, idle, progress};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::objects::Objects;
use crate::resource::Resource;
use crate::storage::changes::Watch;
use crate::storage::{Scope, Snapshot, StorageError, Update};

/// Delay before a controller starts again after an error. It doubles with each further error.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(500);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// The part of a controller that differs from all others.
#[async_trait]
pub trait Controller: Send {
    /// Adds the controller's watches and reads the existing objects. It is called again whenever changes were missed.
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError>;

    /// Records a change, and returns whether it needs a reconciliation. Most changes do not, so this method must not
    /// decode an object before it has checked the header.
    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool;

    /// Performs pending work. All changes up to the end of the previous call have been observed.
    async fn reconcile(&mut self, watches: &mut Watches) -> Result<Next, StorageError>;
}

/// The occasion of a controller's next reconciliation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// As soon as other tasks have had a turn.
    Continue,
    /// After a relevant change, or after the timeout if there is one.
    Wait(Option<Duration>),
    /// After another [`Controller::start`], because the controller needs other watches.
    Restart,
}

/// Runs a controller under supervision until the future is dropped. `name` is a metric label.
pub fn run_controller(
    name: &'static str,
    objects: Objects,
    mut controller: Box<dyn Controller>,
) -> BoxFuture<'static, ()> {
    // The box keeps each calling crate from compiling its own copy of the loop.
    Box::pin(async move {
        let mut supervised = RestartableLoop::new(name);
        let mut backoff = Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY);
        loop {
            let attempt = async {
                let started = Instant::now();
                match follow(Watches::new(objects.clone()), &mut *controller).await {
                    Ok(()) | Err(StorageError::Expired { .. }) => yield_now().await,
                    Err(error) => {
                        tracing::warn!(%error, controller = name, "restarting a controller");
                        if started.elapsed() > MAX_RESTART_DELAY {
                            backoff.reset();
                        }
                        idle(sleep(backoff.next_delay())).await;
                    }
                }
            };
            supervised.run(attempt).await;
        }
    })
}

/// Starts a controller, and runs it until it fails or requests a restart.
async fn follow(mut watches: Watches, controller: &mut dyn Controller) -> Result<(), StorageError> {
    controller.start(&mut watches).await?;
    loop {
        progress();
        match controller.reconcile(&mut watches).await? {
            Next::Continue => {
                yield_now().await;
                watches.drain(controller).await?;
            }
            Next::Wait(timeout) => watches.wait(controller, timeout).await?,
            Next::Restart => return Ok(()),
        }
    }
}

/// The watches of one controller.
pub struct Watches {
    objects: Objects,
    sources: Vec<Source>,
}

struct Source {
    resource: &'static Resource,
    scope: Scope,
    /// The stream keeps its pending read, so polling an unchanged resource allocates nothing.
    updates: Peekable<BoxStream<'static, Result<Update, StorageError>>>,
}

impl Watches {
    /// Creates a set without watches.
    pub fn new(objects: Objects) -> Self {
        Self { objects, sources: Vec::new() }
    }

    /// Watches a resource from now on.
    pub fn add(&mut self, resource: &'static Resource) -> Result<(), StorageError> {
        self.push(resource, self.objects.watch_from_now(resource.scope(None))?);
        Ok(())
    }

    /// Returns the objects of a resource, and watches all later changes. Large Secrets and ConfigMaps lack their data.
    pub async fn list(&mut self, resource: &'static Resource) -> Result<Snapshot, StorageError> {
        let scope = resource.scope(None);
        let snapshot = self.objects.snapshot(&scope).await?;
        self.push(resource, self.objects.watch(scope, snapshot.revision)?);
        Ok(snapshot.summaries())
    }

    fn push(&mut self, resource: &'static Resource, watch: Watch) {
        let updates = unfold(watch, |mut watch: Watch| async move {
            // A task whose budget is spent would otherwise find no change, and act without its own writes.
            let update = unconstrained(watch.next_update()).await;
            Some((update, watch))
        });
        self.sources.push(Source { resource, scope: resource.scope(None), updates: updates.boxed().peekable() });
    }

    /// Passes the changes that have already happened to a controller. Returns whether any needs a reconciliation.
    pub async fn drain(&mut self, controller: &mut dyn Controller) -> Result<bool, StorageError> {
        let mut is_relevant = false;
        for source in &mut self.sources {
            // Later changes are left for the next call, so that a stream of writes cannot starve the controller.
            let mut end = None;
            while let Some(update) = source.updates.next().now_or_never().flatten() {
                let update = update?;
                let end = *end.get_or_insert_with(|| self.objects.storage(&source.scope.resource).revision());
                is_relevant |= controller.observe(source.resource, &update);

                consume_budget().await;
                if update.revision >= end {
                    break;
                }
            }
        }
        Ok(is_relevant)
    }

    /// Passes changes to a controller until one needs a reconciliation, or until the timeout.
    async fn wait(&mut self, controller: &mut dyn Controller, timeout: Option<Duration>) -> Result<(), StorageError> {
        let mut timer = timeout.map(|timeout| Box::pin(sleep(timeout)));
        loop {
            let woken = poll_fn(|context| {
                let is_due = timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready());
                if is_due || self.has_update(context) { Poll::Ready(is_due) } else { Poll::Pending }
            });

            let is_due = idle(woken).await;
            if self.drain(controller).await? || is_due {
                return Ok(());
            }
        }
    }

    fn has_update(&mut self, context: &mut Context<'_>) -> bool {
        self.sources.iter_mut().any(|source| Pin::new(&mut source.updates).poll_peek(context).is_ready())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::resources::PODS;
    use crate::storage::memory::Memory;

    /// Reports its calls. Only the pod `relevant` needs a reconciliation.
    struct Recorder(UnboundedSender<&'static str>);

    #[async_trait]
    impl Controller for Recorder {
        async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
            self.0.send("start").unwrap();
            watches.add(&PODS)
        }

        fn observe(&mut self, _: &'static Resource, update: &Update) -> bool {
            self.0.send("observe").unwrap();
            update.key.name == "relevant"
        }

        async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
            self.0.send("reconcile").unwrap();
            Ok(Next::Wait(None))
        }
    }

    #[tokio::test]
    async fn only_relevant_or_missed_changes_reconcile() {
        let objects = Objects::new(Arc::new(Memory::new(2)));
        let (sender, mut calls) = unbounded_channel();
        let mut running = run_controller("test", objects.clone(), Box::new(Recorder(sender)));

        let steps: [(&[&str], &[&str]); 5] = [
            (&[], &["start", "reconcile"]),
            (&[], &[]),
            (&["a"], &["observe"]),
            (&["relevant", "b"], &["observe", "observe", "reconcile"]),
            (&["c", "d", "e"], &["start", "reconcile"]),
        ];
        for (created, expected) in steps {
            for name in created {
                objects.insert(&PODS.key("default", name), json!({"metadata": {"name": name}})).await.unwrap();
            }
            for _ in 0..4 {
                assert_eq!(running.as_mut().now_or_never(), None);
                yield_now().await;
            }
            assert_eq!(std::iter::from_fn(|| calls.try_recv().ok()).collect::<Vec<_>>(), expected);
        }
    }
}
