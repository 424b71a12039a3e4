//! The logs of all pods. Each container has one log across all its instances (each restart is a new instance) and pod
//! updates, with the position at which each instance started.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_api::container_names;
use husk_core::io::{InstanceRef, PodUid};
use husk_engine::{Container, Log, LogConfig};
use husk_util::SmallMap;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

use super::log_store::{LogStore, Move, Room};

/// The logs by pod and container. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Logs {
    config: LogConfig,
    store: Option<LogStore>,
    outputs: Arc<Mutex<HashMap<PodUid, SmallMap<String, Output>>>>,
    /// The exited containers whose output is still in memory, oldest first.
    exited: Arc<Mutex<VecDeque<InstanceRef>>>,
}

/// The output of a container. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct Output {
    /// The lines that the container wrote.
    pub log: Log,
    /// The instances that wrote them.
    pub instances: watch::Sender<Instances>,
}

/// The instances of a container whose logs can still be requested.
#[derive(Clone, Debug, Default)]
pub struct Instances {
    /// The running or most recent instance.
    pub last: Option<Instance>,
    /// The instance before the most recent one.
    pub previous: Option<Instance>,
}

/// An instance and its part of the log.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The instance's number, counted from 0 per container.
    number: u64,
    id: Arc<str>,
    /// The stop signal that the container specifies, or else its image.
    stop_signal: Option<String>,
    /// Sequence number of the instance's first line.
    pub first: u64,
    /// Whether the instance is running.
    pub state: State,
}

/// The state of an instance.
#[derive(Clone, Debug)]
pub enum State {
    /// The instance is running.
    Running(Container),
    /// The instance has exited. The value is the sequence number of the first line after its output.
    Ended(u64),
}

impl Instance {
    /// Returns the instance's `containerID`.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the signal that stops the instance.
    pub fn stop_signal(&self) -> String {
        self.stop_signal.clone().unwrap_or_else(|| "SIGTERM".into())
    }
}

impl Instances {
    /// Returns the sequence number of the first line after the output of a current or earlier instance, or `None` if it
    /// is still running.
    pub fn end_of(&self, instance: &Instance) -> Option<u64> {
        let oldest =
            [&self.previous, &self.last].into_iter().flatten().find(|known| known.number >= instance.number)?;
        match oldest.state {
            // The instance is no longer tracked. The oldest tracked one started after it ended.
            _ if oldest.number > instance.number => Some(oldest.first),
            State::Running(_) => None,
            State::Ended(end) => Some(end),
        }
    }

    /// Returns the container of the latest instance if it is running.
    pub fn running(&self) -> Option<&Container> {
        match &self.last.as_ref()?.state {
            State::Running(container) => Some(container),
            State::Ended(_) => None,
        }
    }
}

impl Logs {
    /// Creates an empty set of logs, each of which will have these limits.
    pub(crate) fn new(config: LogConfig, store: Option<LogStore>) -> Self {
        Self { config, store, outputs: Arc::default(), exited: Arc::default() }
    }

    /// Returns the logs on disk, or `None` if the kubelet saves none.
    pub fn store(&self) -> Option<&LogStore> {
        self.store.as_ref()
    }

    /// Returns the logs of a pod's containers, creating the missing ones.
    pub(crate) fn for_pod(&self, uid: &PodUid, pod: &Pod) -> SmallMap<String, Log> {
        let mut all = self.lock();
        let outputs = all.entry(uid.clone()).or_default();
        for name in container_names(pod.spec.as_ref()) {
            if !outputs.contains_key(name) {
                outputs.insert(
                    name.to_owned(),
                    Output { log: Log::new(self.config), instances: watch::Sender::default() },
                );
            }
        }
        outputs.iter().map(|(name, output)| (name.clone(), output.log.clone())).collect()
    }

    /// Returns the output of a container.
    pub fn output(&self, pod: &PodUid, container: &str) -> Option<Output> {
        self.lock().get(pod)?.get(container).cloned()
    }

    /// Records the start of an instance.
    pub(crate) fn started(&self, instance: &InstanceRef, container: &Container, own_signal: Option<&str>) {
        let Some(output) = self.output(&instance.pod, &instance.container) else { return };
        output.instances.send_modify(|instances| {
            let number = instances.last.as_ref().map_or(0, |last| last.number + 1);
            let (id, state) = (container.id().into(), State::Running(container.clone()));
            let image_signal = container.image_stop_signal().and_then(husk_core::signal::number).and_then(signal_name);
            let stop_signal = own_signal.map(String::from).or(image_signal);
            let new = Instance { number, id, stop_signal, first: container.first_line(), state };
            instances.previous = instances.last.replace(new);
        });
    }

    /// Records the exit of the latest instance. All its output must already be in the log.
    pub(crate) fn ended(&self, instance: &InstanceRef) {
        let Some(output) = self.output(&instance.pod, &instance.container) else { return };
        output.instances.send_modify(|instances| {
            if let Some(last) = &mut instances.last {
                last.state = State::Ended(output.log.written());
            }
        });

        let mut exited = self.exited();
        exited.retain(|earlier| earlier.pod != instance.pod || earlier.container != instance.container);
        exited.push_back(instance.clone());
    }

    /// Moves the logs of exited containers to disk, the oldest first, so that `max_bytes` of memory remain. Returns their
    /// size, which includes the moves in progress.
    pub(crate) fn release(&self, max_bytes: u64, room: Room) -> u64 {
        let Some(store) = &self.store else { return 0 };
        let mut exited = self.exited();
        let mut total = 0;

        for instance in std::mem::take(&mut *exited).into_iter().rev() {
            let Some(Output { log, instances }) = self.output(&instance.pod, &instance.container) else { continue };
            let last = instances.borrow().last.clone();
            let Some(Instance { id, first, state: State::Ended(end), .. }) = last else { continue };

            // A client that has waited for the latest exit is about to read its log.
            let is_latest = exited.is_empty() && max_bytes > 0;
            if total + log.memory() > max_bytes && !is_latest {
                let id = id.as_ref().into();
                store.release(Move { instance: instance.clone(), id, log: log.clone(), lines: first..end, room });
            }
            if log.memory() > 0 {
                total += log.memory();
                exited.push_front(instance);
            }
        }
        total
    }

    fn exited(&self) -> MutexGuard<'_, VecDeque<InstanceRef>> {
        self.exited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes a pod's logs. Existing handles to them stay valid.
    pub(crate) fn forget(&self, uid: &PodUid) {
        self.lock().remove(uid);
        self.exited().retain(|instance| instance.pod != *uid);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<PodUid, SmallMap<String, Output>>> {
        // The map is consistent between any two changes, so poisoning can be ignored.
        self.outputs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the API's name of a signal, which an image may specify as a number.
fn signal_name(number: i32) -> Option<String> {
    Some(match number {
        34 => "SIGRTMIN".into(),
        35..=49 => format!("SIGRTMIN+{}", number - 34),
        50..=63 => format!("SIGRTMAX-{}", 64 - number),
        64 => "SIGRTMAX".into(),
        _ => format!("SIG{}", SIGNALS.split(' ').nth(usize::try_from(number - 1).ok()?)?),
    })
}

/// The signals 1 to 31.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_names_agree_with_the_core() {
        for number in (1..=31).chain(34..=64) {
            assert_eq!(signal_name(number).as_deref().and_then(husk_core::signal::number), Some(number));
        }
    }
}
