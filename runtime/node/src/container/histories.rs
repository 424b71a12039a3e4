//! Size-limited timelines of pods. They are recorded in memory, and the log store saves them when a container fails.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use husk_core::io::{InstanceRef, PodUid};
use husk_core::{Action, Input, Instant, Node};
use husk_engine::Consumption;
use husk_timeline::{Recorder, Timeline};
use jiff::Timestamp;

use crate::container::log_store::LogStore;
use crate::host::clock::Clock;

/// Maximum size of one pod's timeline, in bytes. An idle pod needs a few hundred.
const MAX_BYTES_PER_POD: usize = 8 << 10;
/// Number of most recently removed pods whose timelines are kept.
pub(crate) const MAX_REMOVED_PODS: usize = 64;

/// The timelines of a node's pods. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Histories {
    clock: Clock,
    store: Option<LogStore>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    pods: HashMap<PodUid, Recorder>,
    /// Pods whose changed status has not been recorded yet.
    changed: HashSet<PodUid>,
    /// The timelines of removed pods, oldest first.
    removed: VecDeque<(PodUid, Recorder)>,
}

impl Histories {
    /// Creates empty timelines that use the node's clock. Restored pods continue their timelines in `store`.
    pub(crate) fn new(clock: Clock, store: Option<LogStore>) -> Self {
        Self { clock, store, state: Arc::default() }
    }

    /// Records an input to the core.
    pub(crate) fn input(&self, now: Instant, input: &Input) {
        let mut state = self.state();
        match input {
            Input::Applied { meta, spec } => match state.pods.entry(PodUid::from(meta.uid.as_str())) {
                Entry::Occupied(known) => known.into_mut().input(now, input),
                Entry::Vacant(new) => drop(new.insert(Recorder::bounded(now, meta, spec, MAX_BYTES_PER_POD))),
            },
            Input::Restored { record, after } => {
                let saved = self.store.as_ref().and_then(|store| store.timeline(record.uid()));
                let recorder = Recorder::resumed(now, record, *after, MAX_BYTES_PER_POD, saved);
                state.pods.insert(record.uid().clone(), recorder);
            }
            _ => {
                let pod = input.pod();
                if let Some(recorder) = pod.and_then(|pod| state.pods.get_mut(&pod)) {
                    recorder.input(now, input);
                }
            }
        }
    }

    /// Records the memory and the fuel of an instance that has exited.
    pub(crate) fn usage(&self, now: Instant, instance: &InstanceRef, consumption: Consumption) {
        if let Some(recorder) = self.state().pods.get_mut(&instance.pod) {
            recorder.usage(now, &instance.container, consumption.to_string());
        }
    }

    /// Records an action of the core.
    pub(crate) fn action(&self, now: Instant, action: &Action) {
        let mut state = self.state();
        if let Action::Forget { pod } = action {
            state.changed.remove(pod);
            if let Some(mut recorder) = state.pods.remove(pod) {
                recorder.shrink();
                state.removed.push_back((pod.clone(), recorder));
                state
                    .removed
                    .len()
                    .checked_sub(MAX_REMOVED_PODS)
                    .into_iter()
                    .for_each(|over| drop(state.removed.drain(..over)));
            }
        } else if state.pods.get_mut(action.pod()).is_some_and(|recorder| recorder.action(now, action)) {
            state.changed.insert(action.pod().clone());
        }
    }

    /// Records the current status of each changed pod. Called after the core has returned all its actions.
    pub(crate) fn settled(&self, now: Instant, node: &Node) {
        let mut state = self.state();
        let State { pods, changed, .. } = &mut *state;
        for pod in changed.drain() {
            if let (Some(recorder), Some(status)) = (pods.get_mut(&pod), node.status(&pod)) {
                recorder.settled(now, status);
            }
        }
    }

    /// Returns the timeline of the named pod or, if `previous` is set, of the preceding pod with that name. For a pod
    /// that an earlier run of the agent removed, it reads a few small files.
    pub fn find(&self, namespace: &str, name: &str, previous: bool) -> Option<Timeline> {
        let state = self.state();
        let name = format!("{namespace}/{name}");
        let mut current: Vec<_> = state.pods.iter().filter(|(_, recorder)| recorder.name() == name).collect();
        current.sort_by_key(|(_, recorder)| recorder.origin());
        let removed = state.removed.iter().filter(|(_, recorder)| recorder.name() == name);
        let removed_uids: Vec<String> = removed.clone().map(|(uid, _)| uid.to_string()).collect();
        let all: Vec<(&PodUid, &Recorder)> = removed.map(|(uid, recorder)| (uid, recorder)).chain(current).collect();
        if let Some((uid, recorder)) = all.iter().rev().nth(usize::from(previous)) {
            return Some(Timeline { uid: uid.to_string(), ..recorder.timeline_at(self.clock.now(), Timestamp::now()) });
        }
        let skipped = usize::from(previous) - all.len();
        drop(state);
        let saved = self.store.as_ref()?.removed_timelines(&name);
        saved.into_iter().rev().filter(|timeline| !removed_uids.contains(&timeline.uid)).nth(skipped)
    }

    /// Encodes the timeline of a pod for the log store.
    pub(crate) fn save(&self, pod: &PodUid) -> Option<Vec<u8>> {
        Some(self.state().pods.get(pod)?.save(self.clock.now(), Timestamp::now()))
    }

    /// Encodes the timeline of a removed pod for the log store.
    pub(crate) fn save_removed(&self, pod: &PodUid) -> Option<Vec<u8>> {
        let state = self.state();
        let (_, recorder) = state.removed.iter().rev().find(|(uid, _)| uid == pod)?;
        Some(recorder.save(self.clock.now(), Timestamp::now()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
