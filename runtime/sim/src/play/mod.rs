//! Drives the core in virtual time, jumping from one wake-up to the next.

mod records;
mod restored;

use std::collections::HashSet;
use std::time::Duration;

use husk_core::backoff::BackoffConfig;
use husk_core::io::{Hook, InstanceRef, PodUid};
use husk_core::record::{Interruption, PodRecord};
use husk_core::{Action, Input, Instant, Node, NodeConfig};

use self::records::InMemory;
pub use self::records::Records;
use self::restored::RestoredNode;
use crate::broken::{Violation, rule};
use crate::invariants::InvariantChecker;
use crate::scenario::{Cause, Scenario, Subject};
use crate::world::{Due, Effect, World};

/// Step limit that detects endless loops. It is far more than any pod needs in a day of virtual time.
const MAX_STEPS: u64 = 5_000_000;
/// Steps between full invariant checks: a base number plus a number per pod, because the cost of a check grows with the
/// pods.
const CHECK_ALL: (u64, u64) = (64, 8);

/// An observer of a simulation. It receives the times of the node's clock.
pub trait Watch {
    /// Called for each input to the core.
    fn input(&mut self, now: Instant, input: &Input);
    /// Called before the actions of a step are drained, while a removed pod still has its final status.
    fn decided(&mut self, _now: Instant, _node: &Node) {}
    /// Called for each action from the core.
    fn action(&mut self, now: Instant, action: &Action);
    /// Called after all actions of a step have been drained.
    fn settled(&mut self, now: Instant, node: &Node);
    /// Called when the agent or the node stops. From then on, the node's clock is `lag` behind the scenario's time.
    fn interrupted(&mut self, _now: Instant, _cause: Cause, _lag: Duration) {}
}

/// How a simulation ended, in the scenario's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Nothing happens after this instant.
    Over(Instant),
    /// The simulation reached its time limit.
    Cut(Instant),
}

/// The condition that ends a simulation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// All pods have been removed, and their containers have stopped.
    Gone,
    /// No inputs or timers are pending.
    Idle,
}

/// Simulates pods until they are all removed, nothing is pending, or `until` is reached.
///
/// # Errors
/// Fails if the core violates an invariant.
pub fn play(
    subjects: &[Subject],
    scenario: &Scenario,
    until: Duration,
    watch: &mut impl Watch,
) -> Result<End, Violation> {
    // A scenario without `facts` only concerns the pods, so it ends when they are removed.
    let stop = if scenario.facts.is_empty() { Stop::Gone } else { Stop::Idle };
    play_until(subjects, scenario, until, stop, watch, InMemory::default())
}

/// Simulates pods until nothing is pending or `until` is reached.
///
/// # Errors
/// Fails if the core violates an invariant.
pub fn play_out(
    subjects: &[Subject],
    scenario: &Scenario,
    until: Duration,
    watch: &mut impl Watch,
) -> Result<End, Violation> {
    play_until(subjects, scenario, until, Stop::Idle, watch, InMemory::default())
}

/// Like `play_out`, with a custom store for pod records.
///
/// # Errors
/// Fails if the core or the record store violates an invariant.
pub fn play_with(
    subjects: &[Subject],
    scenario: &Scenario,
    until: Duration,
    watch: &mut impl Watch,
    records: impl Records,
) -> Result<End, Violation> {
    play_until(subjects, scenario, until, Stop::Idle, watch, records)
}

fn play_until(
    subjects: &[Subject],
    scenario: &Scenario,
    until: Duration,
    stop: Stop,
    watch: &mut impl Watch,
    records: impl Records,
) -> Result<End, Violation> {
    let crash_loop = BackoffConfig::standard(scenario.max_container_restart_period.map(|cap| cap.0));
    let mut config = NodeConfig { crash_loop, ..NodeConfig::default() };
    if let Some(threshold) = scenario.terminated_pod_gc_threshold {
        config.terminated_pod_gc_threshold = threshold;
    }
    let mut play = Simulation {
        node: Node::new(config.clone()),
        config,
        scenario,
        world: World::new(scenario, subjects),
        checker: InvariantChecker::new(subjects),
        restored: None,
        now: Instant::ZERO,
        lag: Duration::ZERO,
        steps: 0,
        inputs: 0,
        records,
        keeps_records: scenario.has_restarts(),
        subjects,
        gone: HashSet::new(),
        slack: World::slack(scenario),
        check_every: CHECK_ALL.0 + CHECK_ALL.1 * subjects.len() as u64,
        watch,
    };
    play.run(Instant::ZERO + until, stop)
}

/// A running simulation: the node under test, the simulated runtime (`world`) and the invariant checker.
struct Simulation<'s, W, R> {
    node: Node,
    config: NodeConfig,
    scenario: &'s Scenario,
    subjects: &'s [Subject],
    world: World<'s>,
    checker: InvariantChecker,
    restored: Option<RestoredNode>,
    now: Instant,
    /// The time that the node's clock has lost in reboots.
    lag: Duration,
    steps: u64,
    /// Number of inputs sent so far.
    inputs: u64,
    records: R,
    keeps_records: bool,
    gone: HashSet<PodUid>,
    /// Longest time that the simulated runtime can add to a pod's removal.
    slack: Duration,
    /// Number of steps between full invariant checks.
    check_every: u64,
    watch: &'s mut W,
}

impl<W: Watch, R: Records> Simulation<'_, W, R> {
    fn run(&mut self, until: Instant, stop: Stop) -> Result<End, Violation> {
        if let Some(input) = self.world.initial_node_input() {
            self.send(input)?;
        }
        while self.steps < MAX_STEPS {
            if stop == Stop::Gone && self.gone.len() == self.subjects.len() && !self.node.has_terminating_pods() {
                return Ok(End::Over(self.now + self.lag));
            }
            let next = match (self.world.next_due(), self.node.next_wake()) {
                (Some(due), Some(wake)) => due.min(wake),
                (Some(at), None) | (None, Some(at)) => at,
                (None, None) => {
                    self.checker.check_end(self.now, &self.node)?;
                    return Ok(End::Over(self.now + self.lag));
                }
            };
            if next + self.lag > until {
                return Ok(End::Cut(until));
            }
            self.steps += 1;
            self.poll_early(next)?;
            self.now = self.now.max(next);
            self.step()?;
            if self.steps.is_multiple_of(self.check_every) {
                self.checker.check_all(self.now, &self.node)?;
            }
            self.hand_over()?;
        }
        let now = self.now;
        Err(Violation {
            rule: "simulation terminates",
            at: now,
            seen: format!("still running after {MAX_STEPS} steps"),
        })
    }

    fn step(&mut self) -> Result<(), Violation> {
        let wake = self.node.next_wake().filter(|wake| *wake <= self.now);
        let due = if wake.is_some() && self.scenario.trials.timers_first { None } else { self.world.pop_due(self.now) };
        match due {
            None => {
                let shut_down = self.node.is_shut_down();
                self.node.advance(self.now);
                if let Some(restored) = &mut self.restored {
                    restored.handle(self.now, None);
                }
                let busy = self.drain()?;
                let next = self.node.next_wake();
                let later = next.is_none_or(|next| next > self.now);
                rule!(later, self.now, "due timers are handled", "the next wake-up is {next:?}");
                let was_needed = busy || shut_down != self.node.is_shut_down();
                rule!(was_needed, self.now, "no spurious wake-ups", "woken at {wake:?}, nothing was due");
                Ok(())
            }
            Some(Due::Response(input)) => {
                let again = (self.scenario.trials.repeats(self.inputs)).then(|| input.clone());
                self.send(input)?;
                again.map_or(Ok(()), |input| self.send_duplicate(input))
            }
            Some(Due::CheckAll) => self.checker.check_all(self.now, &self.node),
            Some(Due::Apply(index)) => {
                let input = self.world.apply(index);
                self.send(input)
            }
            Some(Due::Delete { index, number }) => self.apply_effect(self.world.delete(index, number)),
            Some(Due::Fact(number)) => {
                let effect = self.world.fact(self.now, number);
                self.apply_effect(effect)
            }
        }
    }

    fn apply_effect(&mut self, effect: Effect) -> Result<(), Violation> {
        match effect {
            Effect::Input(input) => self.send(input),
            Effect::Restart(cause, duration) => self.restart(cause, duration),
            Effect::Sleep(duration) => {
                self.now = self.now + duration;
                self.checker.extend_deadlines(duration);
                Ok(())
            }
            Effect::Nothing => Ok(()),
        }
    }

    fn send(&mut self, input: Input) -> Result<(), Violation> {
        self.inputs += 1;
        self.watch.input(self.now, &input);
        self.checker.input(&input);
        if let Some(restored) = &mut self.restored {
            restored.handle(self.now, Some(input.clone()));
        }
        self.node.handle(self.now, input);
        self.drain().map(drop)
    }

    /// Sends a duplicate of an input and checks that it has no effect.
    fn send_duplicate(&mut self, input: Input) -> Result<(), Violation> {
        let (about, wake) = (format!("{input:?}"), self.node.next_wake());
        self.node.handle(self.now, input);
        let action = self.node.poll_action();
        rule!(action.is_none(), self.now, "duplicate inputs are ignored", "{about} led to {action:?}");
        let again = self.node.next_wake();
        rule!(
            wake == again,
            self.now,
            "duplicate inputs are ignored",
            "{about} turned wake-up {wake:?} into {again:?}"
        );
        Ok(())
    }

    /// Sends a no-op input just before the next wake-up, and checks that it has no effect.
    fn poll_early(&mut self, next: Instant) -> Result<(), Violation> {
        if !self.scenario.trials.polls_early(self.steps) || self.subjects.is_empty() {
            return Ok(());
        }
        let just_before = Instant::from_nanos(next.as_nanos().saturating_sub(1)).max(self.now);
        let which = usize::try_from(self.steps).unwrap_or_default() % self.subjects.len();
        let subject = &self.subjects[which];
        let pod = PodUid::from(subject.id.as_str());
        let Some((_, container)) = subject.spec.all_containers().next() else { return Ok(()) };
        // No instance has this attempt number, so the input only makes the core re-evaluate the pod.
        let instance = InstanceRef { pod: pod.clone(), container: container.name.as_str().into(), attempt: u32::MAX };
        let wake = self.node.next_wake();
        if wake.is_some_and(|wake| wake <= just_before) {
            return Ok(());
        }
        self.node.handle(just_before, Input::HookDone { instance, hook: Hook::PreStop, result: Ok(()) });
        let action = self.node.poll_action();
        rule!(
            action.is_none(),
            just_before,
            "nothing is due before the wake-up",
            "{action:?} after an early poll of {pod}; next wake-up {wake:?}; status {:?}",
            self.node.status(&pod)
        );
        let again = self.node.next_wake();
        rule!(wake == again, just_before, "an early poll changes no timer", "{pod}: {wake:?} became {again:?}");
        Ok(())
    }

    /// Drains and performs all actions. Returns `true` if there were any.
    fn drain(&mut self) -> Result<bool, Violation> {
        self.watch.decided(self.now, &self.node);

        let mut any = false;
        loop {
            let action = self.node.poll_action();
            if let Some(restored) = &mut self.restored {
                restored.check(self.now, action.as_ref(), &self.node)?;
            }
            let Some(action) = action else { break };
            any = true;
            self.watch.action(self.now, &action);
            self.checker.action(self.now, &action, &self.node, self.slack)?;
            self.world.perform(self.now, &action);
            match action {
                Action::Persist { pod, urgency } if self.keeps_records => {
                    if let Some(record) = self.node.record(&pod) {
                        self.records.keep(self.now, &pod, record.to_bytes(), urgency);
                    }
                }
                Action::Forget { pod } => self.records.forget(self.now, &pod),
                Action::Gone { pod } => {
                    self.gone.insert(pod);
                }
                _ => {}
            }
        }
        if let Some(restored) = &self.restored {
            restored.check_wake(self.now, &self.node)?;
        }
        self.checker.settled(self.now, &self.node)?;
        self.watch.settled(self.now, &self.node);
        Ok(any)
    }

    /// Restores a second node from the records, at the interval that the scenario specifies.
    fn hand_over(&mut self) -> Result<(), Violation> {
        let every = u64::from(self.scenario.trials.hand_over_every);
        if every == 0 || !self.steps.is_multiple_of(every) {
            return Ok(());
        }
        self.restored = None;
        // Pressure and shutdown are reported to a node by its driver, and are not part of any record.
        if self.checker.is_under_pressure() {
            return Ok(());
        }
        // The restored node receives the node's capacity, which makes it retry pending pods. Send the same input to the
        // original.
        if let Some(input) = self.world.node_input() {
            self.send(input)?;
        }
        let pods = self.subjects.iter().map(|subject| PodUid::from(subject.id.as_str())).collect::<Vec<_>>();
        let node_inputs = self.world.node_input().into_iter().chain(self.world.groups());
        self.restored = Some(RestoredNode::restore(&self.node, self.now, &self.config, pods.iter(), node_inputs)?);
        Ok(())
    }

    /// Simulates an agent restart or a reboot, and restores the node from the persisted records.
    fn restart(&mut self, cause: Cause, duration: Duration) -> Result<(), Violation> {
        self.restored = None;
        let interruption = Interruption::from(cause);
        let records = self.records.reopen(self.now, interruption)?;
        let resume_at = match cause {
            Cause::AgentRestart => self.now + duration,
            // Without a battery-backed clock, time resumes from the newest record.
            Cause::Reboot => records.iter().map(PodRecord::saved_at).max().unwrap_or(self.now),
        };

        let lost = self.now + duration - resume_at;
        self.lag = self.lag.saturating_add(lost);
        self.watch.interrupted(self.now, cause, self.lag);
        self.world.drop_in_flight(lost);
        self.now = resume_at;
        self.checker.interrupted(interruption);
        records.iter().for_each(|record| _ = self.gone.remove(record.uid()));
        self.node = Node::new(self.config.clone());
        for record in records {
            self.send(Input::Restored { record: Box::new(record), after: interruption })?;
        }
        let node_inputs: Vec<_> = self.world.node_input().into_iter().chain(self.world.groups()).collect();
        for input in node_inputs {
            self.send(input)?;
        }
        Ok(())
    }
}
