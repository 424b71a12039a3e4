//! The simulated node, in which the controllers and the kubelet take turns at random.

use std::rc::Rc;
use std::time::Duration;

use husk_api::WallClockEpoch;
use husk_controllers::{Event, Manager, Now, Plan, Propagation, Task};
use husk_core::Instant;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::controllers_sim::api::{self, Api, target, text};
use crate::controllers_sim::invariants::Invariants;
use crate::controllers_sim::kubelet::Kubelet;

/// Maximum number of steps without progress of time. More indicate a busy loop.
const MAX_STEPS_PER_INSTANT: usize = 50_000;

pub(crate) struct World {
    pub(crate) api: Api,
    pub(crate) kubelet: Kubelet,
    pub(crate) invariants: Invariants,
    pub(crate) events: Vec<Event>,
    /// Number of the controllers' writes after which the power is cut.
    pub(crate) cut_after: Option<usize>,
    /// Number of writes that the controllers have attempted.
    pub(crate) writes: usize,
    /// Number of tasks, and of the objects that they have loaded.
    pub(crate) work: usize,
    manager: Manager,
    /// The task in progress, its plan and the index of its next write.
    running: Option<(Task, Plan, usize)>,
    /// Number of API changes that the manager has observed.
    cursor: usize,
    uptime: Duration,
    epoch: Timestamp,
    random: u64,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = Self {
            api: Api::default(),
            kubelet: Kubelet::default(),
            invariants: Invariants::default(),
            events: Vec::new(),
            cut_after: None,
            writes: 0,
            work: 0,
            manager: Manager::default(),
            running: None,
            cursor: 0,
            uptime: Duration::ZERO,
            epoch: "2030-01-01T00:00:00Z".parse().unwrap(),
            random: seed,
        };
        world.set_clock(0);
        world.create(json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "husk"}}));
        world.cut_power();
        world
    }

    /// Returns a random number below `bound`, from SplitMix64.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((z ^ (z >> 31)) % bound as u64).unwrap()
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub(crate) fn now(&self) -> Now {
        Now { wall: self.epoch + self.uptime, uptime: self.uptime }
    }

    pub(crate) fn instant(&self) -> Instant {
        Instant::ZERO + self.uptime
    }

    /// Moves the wall clock.
    pub(crate) fn set_clock(&mut self, seconds: i64) {
        self.epoch += SignedDuration::from_secs(seconds);
        self.api.now = Timestamp::from_second(self.now().wall.as_second()).unwrap();
    }

    pub(crate) fn create(&mut self, object: Value) -> Rc<Value> {
        self.api.create(object).unwrap()
    }

    pub(crate) fn patch(&mut self, object: &Value, patch: Value) {
        self.api.patch(&target(object), &patch).unwrap();
    }

    pub(crate) fn delete(&mut self, object: &Value, propagation: Propagation) {
        self.api.delete(&target(object), propagation).unwrap();
    }

    /// Returns the current state of an object, or null if it is gone.
    pub(crate) fn get(&self, object: &Value) -> Rc<Value> {
        let current = self.api.get(&target(object));
        current.filter(|current| current["metadata"]["uid"] == object["metadata"]["uid"]).unwrap_or_default()
    }

    pub(crate) fn has_event(&self, reason: &str, part: &str) -> bool {
        self.events.iter().any(|event| event.reason == reason && event.message.contains(part))
    }

    /// Reboots the node. The manager, the plan in progress and the volatile statuses are lost.
    pub(crate) fn cut_power(&mut self) {
        let now = self.instant();
        self.kubelet.boot(&mut self.api, now, WallClockEpoch(self.epoch));
        self.invariants.is_disrupted = true;
        self.restart_controllers();
    }

    /// Like [`cut_power`](Self::cut_power), but the pods stay ready.
    pub(crate) fn restart_controllers(&mut self) {
        self.api.lose_volatile_state();
        (self.manager, self.running, self.cursor) = (Manager::new(api::served()), None, self.api.changes.len());
        for object in self.api.all() {
            self.manager.observe(target(&object).kind, &object);
        }
    }

    /// Runs for a number of seconds, and then until there is no more work at that instant.
    pub(crate) fn run(&mut self, seconds: u64) {
        let end = self.uptime + Duration::from_secs(seconds);
        loop {
            assert!((0..MAX_STEPS_PER_INSTANT).any(|_| !self.step()), "busy loop at {:?}", self.api.changes.last());
            if self.uptime == end {
                return;
            }
            let manager = self.manager.next_wake(self.now()).map(|delay| self.uptime + delay);
            let kubelet = self.kubelet.next_wake().map(Instant::since_epoch);
            let next = manager.into_iter().chain(kubelet).fold(end, Duration::min);
            assert!(next > self.uptime, "a timer is due without work");
            self.uptime = next;
            self.set_clock(0);
        }
    }

    /// Checks that the controllers neither have a timer nor write anything.
    pub(crate) fn assert_idle(&mut self) {
        assert_eq!(self.manager.next_wake(self.now()), None, "{}", self.manager_state());
        let writes = self.writes;
        self.run(86_400);
        assert_eq!(self.writes, writes);
    }

    fn manager_state(&self) -> String {
        let workloads =
            self.api.all().into_iter().filter(|object| !matches!(text(&object["kind"]), "Pod" | "ControllerRevision"));
        workloads
            .map(|object| format!("\n{} {}: {}", object["kind"], object["metadata"]["name"], object["status"]))
            .collect()
    }

    /// Performs one step of the kubelet or of the controllers. Returns false if neither has work.
    pub(crate) fn step(&mut self) -> bool {
        let now = self.instant();
        let has_work = self.kubelet.has_work(&self.api, now);
        if !(has_work && self.below(2) == 0) && self.step_controllers() {
            return true;
        }
        self.kubelet.step(&mut self.api, now, WallClockEpoch(self.epoch));
        has_work
    }

    fn step_controllers(&mut self) -> bool {
        for (object, is_removed) in &self.api.changes[self.cursor..] {
            match is_removed {
                true => self.manager.forget(text(&object["metadata"]["uid"])),
                false => self.manager.observe(target(object).kind, object),
            }
        }
        self.cursor = self.api.changes.len();
        let now = self.now();
        let Some((task, plan, next)) = self.running.take() else {
            let Some(task) = self.manager.next_task(now) else {
                self.invariants.controllers_are_idle(&self.api);
                return false;
            };
            let loaded: Vec<_> = task.reads.iter().filter_map(|target| self.api.get(target)).collect();
            self.work += 1 + loaded.len();
            let plan = self.manager.plan(&task, &loaded.iter().map(Rc::as_ref).collect::<Vec<_>>(), now);
            self.running = Some((task, plan, 0));
            return true;
        };
        let Some(write) = plan.writes.get(next) else {
            self.manager.finish(&task, &plan, None, now);
            self.events.extend(plan.events);
            return true;
        };
        let changes = self.api.changes.len();
        let result = self.api.perform(write);
        self.writes += 1;
        self.events.extend(task.event(write, result.as_deref()));
        match &result {
            Ok(written) => {
                if self.api.changes.len() > changes {
                    self.invariants.check(&self.api, write, written);
                }
                self.running = Some((task, plan, next + 1));
            }
            Err(failure) => self.manager.finish(&task, &plan, Some((Some(write), failure)), now),
        }
        if self.cut_after.take_if(|writes| *writes <= self.writes).is_some() {
            self.cut_power();
        }
        true
    }
}
