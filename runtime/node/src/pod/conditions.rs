//! The pod conditions that follow from the findings about running guests.
//!
//! They are no part of the core's state or of a pod's record, so they cause no write and end with the agent.

use std::time::Duration;

use husk_api::trial::{SIMULATED_CONDITION, SIMULATED_REASON, VARIABLES_CONDITION, WORKING_CONDITION};
use husk_core::Instant;
use husk_core::event::{Event, EventKind};
use husk_core::io::PodUid;
use husk_core::status::{Condition, ConditionStatus};
use husk_release::WorkReport;
use husk_util::Allowance;

use crate::findings::{Finding, FindingKind};

/// The reason of the condition and of the event about failing duties.
const DUTY_FAILED: &str = "DutyFailed";
const VARIABLES_OUTDATED: &str = "VariablesOutdated";
/// Length in bytes beyond which a message only counts further entries.
const MAX_LIST: usize = 800;
/// The limit of a pod's events about duties. It is below that of the API, so that they displace no other events.
const EVENT_ALLOWANCE: Allowance = Allowance::new(5, Duration::from_mins(10));
/// Interval of the events about a lasting failure. An event expires after an hour.
const EVENT_REPEAT: Duration = Duration::from_mins(25);

/// The conditions of a pod that has had any, and the history of its events.
pub(crate) struct GuestConditions {
    pub(crate) shown: Vec<Condition>,
    last_event: Option<Event>,
    /// Whether the last event is about the present failure.
    is_announced: bool,
    allowance: Allowance,
}

/// The way in which a user restarts a pod.
#[derive(Clone, Copy)]
pub(crate) enum Restart {
    Manifest,
    Rollout,
    Recreate,
}

impl Default for GuestConditions {
    fn default() -> Self {
        Self { shown: Vec::new(), last_event: None, is_announced: false, allowance: EVENT_ALLOWANCE }
    }
}

impl GuestConditions {
    /// Replaces the conditions with those that [`derive`] has returned. Returns whether they differ.
    pub(crate) fn replace(&mut self, mut new: Vec<Condition>, now: Instant) -> bool {
        for condition in &mut new {
            let old = self.shown.iter().find(|old| old.kind == condition.kind);
            condition.last_transition_time = old.map_or(Some(now), |old| old.last_transition_time);
        }

        self.is_announced &= duties(&new) == duties(&self.shown);
        std::mem::replace(&mut self.shown, new) != self.shown
    }

    /// Returns the event about the failing duties, if one is due. `kubectl describe` omits the messages of conditions.
    pub(crate) fn take_event(&mut self, pod: &PodUid, now: Instant) -> Option<Event> {
        let message = duties(&self.shown)?;
        let series = self.last_event.as_ref().filter(|event| event.message == message);
        let is_recent = series.is_some_and(|event| now.saturating_since(event.last_seen) < EVENT_REPEAT);

        let time = tokio::time::Instant::now();
        if (self.is_announced && is_recent) || self.allowance.wait_until(time).is_some() {
            return None;
        }

        let event = Event {
            pod: pod.clone(),
            field_path: String::new(),
            kind: EventKind::Warning,
            reason: DUTY_FAILED.into(),
            message: message.into(),
            count: series.map_or(1, |event| event.count.saturating_add(1)),
            first_seen: series.map_or(now, |event| event.first_seen),
            last_seen: now,
        };
        self.allowance.spend(time);
        self.is_announced = true;
        Some(self.last_event.insert(event).clone())
    }
}

fn duties(conditions: &[Condition]) -> Option<&str> {
    conditions.iter().find(|condition| condition.kind == WORKING_CONDITION).map(|condition| &*condition.message)
}

/// Returns the conditions for the findings about a pod's running containers. They have no time yet.
pub(crate) fn derive(findings: &[&Finding], restart: Restart) -> Vec<Condition> {
    let mut reports = Vec::new();
    let mut objects = List::default();
    let mut listed = Vec::new();

    for finding in findings {
        match &finding.kind {
            FindingKind::Report(report) => reports.push((&*finding.container, report)),
            FindingKind::OutdatedVariables(outdated) => {
                for object in outdated {
                    if !listed.contains(&object) {
                        listed.push(object);
                        objects.push(", ", format!("{} {}", object.kind(), object.name));
                    }
                }
            }
            _ => {}
        }
    }

    let remedy = match restart {
        Restart::Manifest => "change an annotation in its manifest",
        Restart::Rollout => {
            "delete the pod, or replace all pods with `kubectl rollout restart` or `husk fleet rollout`"
        }
        Restart::Recreate => "delete the pod and create it again",
    };
    let outdated = objects.finish().map(|objects| {
        format!("the pod's variables have earlier values of {objects}; to restart it with the new ones, {remedy}")
    });

    let mut conditions = Vec::new();
    conditions.extend(failing_duties(&reports).map(|message| negative(WORKING_CONDITION, DUTY_FAILED, message)));
    conditions.extend(outdated.map(|message| negative(VARIABLES_CONDITION, VARIABLES_OUTDATED, message)));
    conditions
}

/// Returns the condition for the simulated peripherals that a pod's running containers claim.
pub(crate) fn simulated(names: &[&str]) -> Option<Condition> {
    let condition = || negative(SIMULATED_CONDITION, SIMULATED_REASON, names.join(", "));
    (!names.is_empty()).then(|| Condition { status: ConditionStatus::True, ..condition() })
}

/// Returns the message that names the failing duties in the reports of these containers, if there are any.
pub fn failing_duties(reports: &[(&str, &WorkReport)]) -> Option<String> {
    let mut failures = List::default();
    reports.iter().for_each(|(container, report)| add_failures(&mut failures, container, report));
    failures.finish()
}

fn add_failures(list: &mut List, container: &str, report: &WorkReport) {
    let mut has_names = false;
    for duty in report.duties.iter().filter(|_| !report.is_malformed()) {
        let Some(symptom) = &duty.symptom else { continue };
        match std::mem::replace(&mut has_names, true) {
            false => list.push("; ", format!("container {container}: {}={symptom}", duty.name)),
            true => list.push(", ", format!("{}={symptom}", duty.name)),
        }
    }

    if !has_names && report.failing > 0 {
        let WorkReport { working, failing, cause, .. } = report;
        let entry = format!("container {container}: {working}/{} working: {cause}", working + failing);
        list.push("; ", entry.trim_end_matches([':', ' ']).into());
    }
}

fn negative(kind: &'static str, reason: &'static str, message: String) -> Condition {
    Condition {
        kind: kind.into(),
        status: ConditionStatus::False,
        reason: reason.into(),
        message,
        last_transition_time: None,
        observed_generation: 0,
    }
}

/// A list of bounded length.
#[derive(Default)]
struct List {
    text: String,
    omitted: usize,
}

impl List {
    fn push(&mut self, separator: &str, entry: String) {
        if self.text.is_empty() {
            self.text = entry;
        } else if self.omitted > 0 || self.text.len() + entry.len() > MAX_LIST {
            self.omitted += 1;
        } else {
            self.text.push_str(separator);
            self.text.push_str(&entry);
        }
    }

    fn finish(self) -> Option<String> {
        match self.omitted {
            0 => Some(self.text).filter(|text| !text.is_empty()),
            omitted => Some(format!("{}, and {omitted} more", self.text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use husk_core::reasons::is_owned_by_node;
    use husk_release::DutyReport;

    use super::*;
    use crate::findings::ObjectName;

    fn finding(container: &str, kind: FindingKind) -> Finding {
        Finding { pod: PodUid::from("pod"), container: container.into(), kind }
    }

    /// Returns a report with the given number of failures, and duties such as `a=ok b=late`.
    fn report(container: &str, failing: u32, duties: &str) -> Finding {
        let duties = duties
            .split_whitespace()
            .filter_map(|entry| entry.split_once('='))
            .map(|(name, state)| DutyReport { name: name.into(), symptom: (state != "ok").then(|| state.into()) });
        let report = WorkReport { working: 1, failing, cause: "cause".into(), duties: duties.collect() };
        finding(container, FindingKind::Report(report))
    }

    fn conditions(findings: &[Finding]) -> Vec<Condition> {
        derive(&Vec::from_iter(findings), Restart::Rollout)
    }

    #[test]
    fn message_names_each_failure_with_its_container() {
        assert_eq!(conditions(&[report("a", 0, "x=ok"), report("b", 0, ""), finding("c", FindingKind::UsesTls)]), []);

        let all = [report("a", 2, "x=late y=ok z=lost"), report("b", 2, ""), report("c", 1, "husk.dev/duties=invalid")];
        let expected = "container a: x=late, z=lost; container b: 1/3 working: cause; container c: 1/2 working: cause";
        assert_eq!(duties(&conditions(&all)), Some(expected));
    }

    #[test]
    fn long_list_counts_the_rest() {
        let list = String::from_iter((0..256).map(|index| format!("register-{index}=late ")));
        let message = conditions(&[report("a", 256, &list), report("b", 1, "")]).remove(0).message;

        let rest = 257 - message.matches("=late").count();
        assert!(message.len() < MAX_LIST + 20 && message.ends_with(&format!("=late, and {rest} more")), "{message}");
    }

    #[test]
    fn outdated_objects_are_named_once() {
        let secret = ObjectName { resource: "secrets", name: "a".into() };
        let map = ObjectName { resource: "configmaps", name: "a".into() };
        let first = finding("x", FindingKind::OutdatedVariables(vec![secret.clone()]));
        let second = finding("y", FindingKind::OutdatedVariables(vec![secret, map]));

        let all = conditions(&[first, second, report("x", 1, "")]);
        assert!(all[1].message.contains("of Secret a, ConfigMap a; to restart"), "{all:?}");
        assert!(all.iter().all(|condition| is_owned_by_node(&condition.kind)));
    }

    /// Returns the seconds of an hour at which a pod with these duties raises events.
    async fn events(duties_at: fn(u64) -> &'static str) -> Vec<u64> {
        let mut guest = GuestConditions::default();
        let mut raised = Vec::new();
        for second in 0..3600 {
            let now = Instant::ZERO + Duration::from_secs(second);
            guest.replace(conditions(&[report("a", 0, duties_at(second))]), now);
            raised.extend(guest.take_event(&PodUid::from("pod"), now).map(|_| second));

            tokio::time::advance(Duration::from_secs(1)).await;
        }
        raised
    }

    #[tokio::test(start_paused = true)]
    async fn events_repeat_a_lasting_failure_and_limit_a_flapping_one() {
        assert_eq!(events(|second| if second < 10 { "x=late" } else { "x=lost" }).await, [0, 10, 1510, 3010]);

        let flapping = events(|second| if second % 2 == 0 { "x=late" } else { "x=ok" }).await;
        assert_eq!(flapping, [0, 2, 4, 6, 8, 600, 1200, 1800, 2400, 3000]);
    }

    #[test]
    fn transition_time_outlasts_a_change_of_the_message() {
        let later = Instant::ZERO + Duration::from_secs(5);
        let mut guest = GuestConditions::default();
        assert!(guest.replace(conditions(&[report("a", 1, "x=late")]), Instant::ZERO));
        assert!(!guest.replace(conditions(&[report("a", 1, "x=late")]), later));

        assert!(guest.replace(conditions(&[report("a", 1, "x=lost")]), later));
        assert_eq!(guest.shown[0].last_transition_time, Some(Instant::ZERO));
    }
}
