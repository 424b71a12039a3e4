//! Polls a node, and performs the network calls of its guests.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use husk_api::k8s;
use husk_apiserver::{EventTimes, Objects};
use husk_core::event::Event;
use husk_engine::NetError;
use husk_mcu_wire::node::net::{Call, Function, MAX_DATA};
use husk_mcu_wire::node::{Refusal, Request, Response};
use husk_node::{Remote, RemoteSockets};
use husk_util::SmallMap;
use jiff::Timestamp;
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, JoinSet};

use super::Handle;
use super::line::Line;
use crate::messages::meta;

/// Interval between polls while a guest may make a call at any time, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(40);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of instances with sockets. No board has as many containers.
const MAX_INSTANCES: usize = 32;

type Outcome = Result<(i32, Vec<u8>), NetError>;

enum Instance {
    Idle(Box<RemoteSockets>),
    /// A task has its sockets.
    Calling(AbortHandle),
}

impl Instance {
    fn cancel(&self) {
        if let Self::Calling(task) = self {
            task.abort();
        }
    }
}

/// The inputs of the loop.
pub(super) struct Poller<'a> {
    pub(super) line: &'a Line,
    pub(super) handle: Handle,
    pub(super) remote: Remote,
    pub(super) objects: Objects,
    pub(super) node_name: String,
    pub(super) boot: u32,
    /// Notified when the board has news.
    pub(super) changed: &'a Notify,
}

impl Poller<'_> {
    /// Runs until the board restarts or the line fails. All sockets are closed then.
    pub(super) async fn run(self) -> Result<Infallible> {
        let mut instances = SmallMap::<u32, Instance>::default();
        let mut calls = JoinSet::new();
        let (events, mut warnings) = mpsc::unbounded_channel();
        let mut after = 0;
        let mut known = None;

        loop {
            let Response::Poll { boot, revision, call } = self.line.ask(Request::Poll { after }).await? else {
                bail!(Refusal::NotUnderstood)
            };
            ensure!(boot == self.boot, "the board has restarted");

            if known.replace(revision) != Some(revision) {
                self.changed.notify_one();
                if !instances.is_empty()
                    && let Response::Instances(live) = self.line.ask(Request::Instances).await?
                {
                    instances.iter().filter(|(id, _)| !live.contains(id)).for_each(|(_, gone)| gone.cancel());
                    instances.retain(|id, _| live.contains(id));
                }
            }

            let mut interval = if instances.is_empty() { IDLE_INTERVAL } else { BUSY_INTERVAL };
            if let Some(call) = call {
                after = call.id;
                interval = Duration::ZERO;
                let existing = instances.remove(&call.instance);
                ensure!(instances.len() < MAX_INSTANCES, "the board has more instances than any can run");

                match self.sockets_for(&call, existing, &events) {
                    Ok(sockets) => {
                        drop(instances.insert(call.instance, Instance::Calling(calls.spawn(perform(call, sockets)))))
                    }
                    Err(error) => self.answer(call.id, Err(error)).await?,
                }
            }

            tokio::select! {
                biased;
                Some(joined) = calls.join_next() => {
                    let Ok((call, sockets, outcome)) = joined else { continue };
                    if let Some(instance) = instances.get_mut(&call.instance) {
                        *instance = Instance::Idle(sockets);
                    }
                    self.answer(call.id, outcome).await?;
                }
                Some(warning) = warnings.recv() => self.record(&warning).await,
                () = tokio::time::sleep(interval) => {}
            }
        }
    }

    fn sockets_for(
        &self,
        call: &Call,
        existing: Option<Instance>,
        events: &mpsc::UnboundedSender<Event>,
    ) -> Result<Box<RemoteSockets>, NetError> {
        existing.iter().for_each(Instance::cancel);
        let pod = || {
            let object = self.handle.live().pods.get(&call.container.0).cloned()?;
            husk_api::from_json::<k8s::Pod>(&object).ok()
        };

        match existing {
            Some(Instance::Idle(sockets)) => {
                (call.function == Function::Open).then(pod).flatten().iter().for_each(|pod| sockets.update(pod));
                Ok(sockets)
            }
            _ if call.function != Function::Open => Err(NetError::BadSocket),
            _ => {
                let pod = pod().ok_or(NetError::Unreachable)?;
                let mut all =
                    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
                let container = all.nth(call.container.1.into()).ok_or(NetError::Denied)?;

                let sockets = self.remote.attach(&pod, container, events.clone()).map_err(|_| NetError::Unreachable)?;
                sockets.map(Box::new).ok_or(NetError::Denied)
            }
        }
    }

    async fn answer(&self, call: u32, outcome: Outcome) -> Result<()> {
        let (result, bytes) = outcome.unwrap_or_else(|error| (error as i32, Vec::new()));
        self.line.ask(Request::Answer { call, result, bytes: &bytes }).await.map(drop)
    }

    async fn record(&self, warning: &Event) {
        let pod = self.handle.live().pods.values().find(|pod| meta(pod, "uid") == &*warning.pod.0).cloned();
        let times = EventTimes { first: Timestamp::now(), last: Timestamp::now() };
        if let Some(pod) = pod
            && let Err(error) = self.objects.record_event(&pod, warning, times, &self.node_name).await
        {
            tracing::debug!(%error, "cannot record a warning about a board's pod");
        }
    }
}

async fn perform(call: Call, mut sockets: Box<RemoteSockets>) -> (Call, Box<RemoteSockets>, Outcome) {
    let dialer = &mut sockets.dialer;
    let length = call.number as usize;
    let without_data = |result: i32| (result, Vec::new());

    let outcome = match call.function {
        Function::Open => dialer.open(call.subject, &call.bytes, call.number).await.map(without_data),
        Function::Send => dialer.send(call.subject, &call.bytes, length).await.map(without_data),
        Function::Close => dialer.close(call.subject).await.map(without_data),
        Function::Receive => {
            let received = dialer.receive(call.subject, length.min(MAX_DATA), call.timeout).await;
            received.map(|bytes| (bytes.len() as i32, bytes))
        }
    };
    (call, sockets, outcome)
}
