//! Minimizes a case that violates an invariant.
//!
//! The algorithm is greedy: it removes something, reruns the case, and keeps the removal if the same invariant is
//! violated. It first removes whole pods and events, by bisection. It then removes list elements, map entries and
//! nullable values from the JSON form of the pods and the scenario.

use husk_core::duration::HumanDuration;
use husk_core::grace::DEFAULT_GRACE_SECONDS;
use husk_core::spec::{ContainerSpec, Handler, RestartPolicy};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::broken::Violation;
use crate::random::Case;
use crate::scenario::Subject;

/// Maximum number of candidate cases tried.
const MAX_TRIES: u32 = 20_000;

/// Returns a minimal case that still violates the same invariant, according to the given check.
pub fn shrink(case: Case, broken: Violation, check: impl Fn(&Case) -> Result<(), Violation>) -> (Case, Violation) {
    let mut shrinker = Shrinker { case, broken, check, tries: 0 };
    shrinker.drop_later_events();
    loop {
        let before = shrinker.tries;
        let smaller =
            shrinker.shrink_pods() | shrinker.shrink_events() | shrinker.shrink_scenario() | shrinker.shrink_specs();
        if !smaller || before >= MAX_TRIES {
            return (shrinker.case, shrinker.broken);
        }
    }
}

struct Shrinker<J> {
    case: Case,
    broken: Violation,
    check: J,
    tries: u32,
}

impl<J: Fn(&Case) -> Result<(), Violation>> Shrinker<J> {
    /// Adopts a smaller case if it violates the same invariant.
    fn try_case(&mut self, smaller: Case) -> bool {
        self.tries += 1;
        if self.tries > MAX_TRIES || !is_valid(&smaller.subjects) {
            return false;
        }
        match (self.check)(&smaller) {
            Err(broken) if broken.rule == self.broken.rule => {
                (self.case, self.broken) = (smaller, broken);
                true
            }
            _ => false,
        }
    }

    /// Drops the events after the violation. This may fail, because invariants about the final state need them.
    fn drop_later_events(&mut self) {
        let mut smaller = self.case.clone();
        let at = HumanDuration(self.broken.at.since_epoch());
        smaller.scenario.facts.retain(|fact| fact.at <= at);
        self.try_case(smaller);
    }

    fn shrink_pods(&mut self) -> bool {
        let mut smaller = false;
        smaller |= self.remove_ranges(
            |case| case.subjects.len(),
            |case, from, to| {
                let dropped: Vec<_> = case.subjects.drain(from..to).map(|subject| subject.id).collect();
                for id in dropped {
                    case.scenario.pods.remove(&id);
                    case.scenario.facts.retain(|fact| fact.what.pod() != Some(&id));
                }
            },
        );
        smaller
    }

    fn shrink_events(&mut self) -> bool {
        self.remove_ranges(
            |case| case.scenario.facts.len(),
            |case, from, to| {
                case.scenario.facts.drain(from..to);
            },
        )
    }

    /// Removes ranges of a list: halves first, then smaller ranges, and finally single elements.
    fn remove_ranges(
        &mut self,
        count: impl Fn(&Case) -> usize,
        remove_range: impl Fn(&mut Case, usize, usize),
    ) -> bool {
        let mut any = false;
        let mut size = count(&self.case).div_ceil(2);
        while size > 0 {
            let mut from = 0;
            while from < count(&self.case) {
                let mut smaller = self.case.clone();
                remove_range(&mut smaller, from, (from + size).min(count(&self.case)));
                if self.try_case(smaller) {
                    any = true;
                } else {
                    from += size;
                }
            }
            size /= 2;
        }
        any
    }

    fn shrink_scenario(&mut self) -> bool {
        self.shrink_json(|case| &case.scenario, |case, scenario| case.scenario = scenario)
    }

    fn shrink_specs(&mut self) -> bool {
        let mut any = false;
        for index in 0..self.case.subjects.len() {
            any |= self.shrink_json(
                |case| &case.subjects[index].spec,
                |case, spec| {
                    case.subjects[index].spec = spec;
                    drop_unknown_containers(case, index);
                },
            );
        }
        any
    }

    /// Removes as much as possible from the JSON form of a value.
    fn shrink_json<T: Serialize + DeserializeOwned + Clone>(
        &mut self,
        get: impl Fn(&Case) -> &T,
        put: impl Fn(&mut Case, T),
    ) -> bool {
        let (mut any, mut nth) = (false, 0);
        loop {
            let Ok(mut value) = serde_json::to_value(get(&self.case)) else { return any };
            let mut left = nth;
            if !remove_nth(&mut value, &mut left) {
                return any;
            }
            let smaller = serde_json::from_value::<T>(value).ok().map(|value| {
                let mut smaller = self.case.clone();
                put(&mut smaller, value);
                smaller
            });
            // Skip removals that change nothing, which would otherwise be retried forever.
            match smaller.filter(|smaller| *smaller != self.case).map(|smaller| self.try_case(smaller)) {
                Some(true) => any = true,
                Some(false) | None => nth += 1,
            }
        }
    }
}

/// Removes the removable item at index `left`, counting from the outside in. Returns `false` if there are not that
/// many.
fn remove_nth(value: &mut Value, left: &mut usize) -> bool {
    match value {
        Value::Array(list) => {
            if *left < list.len() {
                list.remove(*left);
                return true;
            }
            *left -= list.len();
            list.iter_mut().any(|element| remove_nth(element, left))
        }
        Value::Object(map) => {
            if *left < map.len() {
                let key = map.keys().nth(*left).cloned().unwrap_or_default();
                map.remove(&key);
                return true;
            }
            *left -= map.len();
            if *left < map.len() {
                if let Some(entry) = map.values_mut().nth(*left) {
                    *entry = Value::Null;
                }
                return true;
            }
            *left -= map.len();
            map.values_mut().any(|entry| remove_nth(entry, left))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// Removes scripts and events that refer to containers that the pod does not have.
fn drop_unknown_containers(case: &mut Case, index: usize) {
    let subject = &case.subjects[index];
    let knows = |name: &str| subject.spec.container(name).is_some();
    if let Some(pod) = case.scenario.pods.get_mut(&subject.id) {
        pod.containers.retain(|name, _| knows(name));
    }
    case.scenario.facts.retain(|fact| fact.what.pod() != Some(&subject.id) || fact.what.container().is_none_or(&knows));
}

/// Returns whether the shrunk pods would still pass API validation.
fn is_valid(subjects: &[Subject]) -> bool {
    !subjects.is_empty()
        && subjects.iter().all(|subject| {
            let spec = &subject.spec;
            let init_containers_valid =
                spec.init_containers.iter().filter(|container| !container.is_sidecar()).all(|container| {
                    container.liveness_probe.is_none()
                        && container.readiness_probe.is_none()
                        && container.startup_probe.is_none()
                        && container.post_start.is_none()
                        && container.pre_stop.is_none()
                        && container.stop_signal.is_none()
                        && container.resize_policy.is_empty()
                });
            let grace = spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
            let fits_grace_period =
                |hook: Option<Handler>| !matches!(hook, Some(Handler::Sleep(seconds)) if i64::from(seconds) >= grace);
            let sleep_hooks_valid =
                spec.all_containers().all(|(_, c)| fits_grace_period(c.post_start) && fits_grace_period(c.pre_stop));
            let rules_valid = |container: &ContainerSpec| {
                container.restart_policy_rules.is_empty() || container.restart_policy.is_some()
            };
            let resize_policy_valid =
                |c: &ContainerSpec| c.resize_policy.is_empty() || spec.restart_policy != RestartPolicy::Never;
            let stop_signals_valid = spec.os.is_some() || spec.all_containers().all(|(_, c)| c.stop_signal.is_none());
            let resize_policies_valid = spec.all_containers().all(|(_, container)| resize_policy_valid(container));
            init_containers_valid
                && sleep_hooks_valid
                && stop_signals_valid
                && resize_policies_valid
                && !spec.containers.is_empty()
                && spec.all_containers().all(|(_, container)| rules_valid(container))
        })
}
