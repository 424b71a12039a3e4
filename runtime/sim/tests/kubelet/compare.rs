//! Finds every mismatch between two traces of a pod. `differences.rs` decides which of them are deliberate.

use std::collections::{BTreeMap, BTreeSet};

use super::recording::{Entry, Millis};
use super::status;

/// Maximum difference in time. The kubelet polls the runtime once a second, and some reactions take it two polls.
pub(super) const TOLERANCE: Millis = 2500;
/// Maximum delay of the kubelet's removal of a pod, which can take a third poll.
const REMOVAL_TOLERANCE: Millis = TOLERANCE + 1000;
/// Steps that are at most this far apart in both traces may occur in either order.
const SIMULTANEOUS: Millis = 1500;
/// Maximum time by which Husk's events and statuses precede the step that they belong to, as `Pulling` precedes a pull.
const LEAD: Millis = 70;
/// Maximum time in which the API server removes a pod without waiting for the kubelet.
const IMMEDIATE: Millis = 150;
/// Maximum difference of two stop timeouts, in seconds. The kubelet rounds the time that a hook has taken.
const TIMEOUT_TOLERANCE: f64 = 1.0;
/// The end of a mismatch that remains in the final status.
pub(super) const FOREVER: Millis = Millis::MAX;

/// Texts that are compared up to here. The rest depends on the runtime, the other pods or the kubelet's version.
const PREFIXES: &[&str] = &[
    "Normal Created",
    "Normal Started",
    "Normal Pulled",
    "Normal ResizeStarted",
    "Normal ResizeCompleted",
    "Warning FailedMount",
    "Warning ResizeDeferred",
    "Warning ResizeInfeasible",
    "Warning Unhealthy Liveness probe failed",
    "Warning Unhealthy Readiness probe failed",
    "Warning Unhealthy Startup probe failed",
    "True Deferred Node didn't have enough resource: cpu",
    "waiting PostStartHookError",
];

/// A step, and its time in each trace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step<'a> {
    pub(super) subject: &'a str,
    pub(super) name: &'a str,
    pub(super) kubelet: Millis,
    pub(super) husk: Millis,
}

/// A step that the kubelet took `late` later than Husk, counted from the previous step.
#[derive(Debug)]
pub(super) struct Delay<'a> {
    pub(super) previous: Step<'a>,
    pub(super) step: Step<'a>,
    pub(super) late: Millis,
}

/// A field of the status that has two values during a span of the kubelet's time.
#[derive(Debug)]
pub(super) struct Field<'a> {
    pub(super) subject: &'a str,
    pub(super) topic: &'a str,
    pub(super) kubelet: &'a str,
    pub(super) husk: &'a str,
    pub(super) from: Millis,
    pub(super) to: Millis,
}

impl Field<'_> {
    /// Returns whether the span is no longer than a duration and the tolerance.
    pub(super) fn lasts_at_most(&self, duration: Millis) -> bool {
        self.to <= self.from + duration + TOLERANCE
    }

    /// Returns whether the span lies in another one, within the tolerance.
    pub(super) fn is_within(&self, from: Millis, to: Millis) -> bool {
        self.from + TOLERANCE >= from && self.to - TOLERANCE <= to
    }
}

/// The occurrences of an event in each trace, in the kubelet's time.
#[derive(Debug)]
pub(super) struct Series<'a> {
    pub(super) subject: &'a str,
    pub(super) text: &'a str,
    pub(super) kubelet: Vec<Millis>,
    pub(super) husk: Vec<Millis>,
}

#[derive(Debug)]
pub(super) enum Mismatch<'a> {
    /// The steps differ, or their order does, or the timeout of a stop.
    Steps(String),
    Time(Delay<'a>),
    Status(Field<'a>),
    Event(Series<'a>),
}

/// Returns the mismatches of two traces.
pub(super) fn compare<'a>(kubelet: &'a [Entry], husk: &'a [Entry]) -> Vec<Mismatch<'a>> {
    let steps = match pair_steps(kubelet, husk) {
        Ok(steps) => steps,
        Err(mismatch) => return vec![mismatch],
    };
    let mut mismatches = compare_steps(&steps);

    let mut timelines: BTreeMap<_, [Timeline<'a>; 2]> = BTreeMap::new();
    let recorded = kubelet.iter().map(|entry| (0, entry.at, entry));
    let replayed = husk.iter().map(|entry| (1, kubelet_time(&steps, entry), entry));
    for (side, at, entry) in recorded.chain(replayed) {
        let text = PREFIXES.iter().copied().find(|prefix| entry.value.starts_with(prefix)).unwrap_or(&entry.value);
        timelines.entry((&*entry.subject, &*entry.topic)).or_default()[side].push((at, text));
    }

    // A forced deletion removes the object before the kubelet can write a final status.
    let time = |name: &str| steps.iter().rfind(|step| step.name == name).map_or(FOREVER, |step| step.kubelet);
    let end = Some(time("gone")).filter(|gone| gone - time("delete") <= IMMEDIATE).unwrap_or(FOREVER);

    for (&(subject, topic), sides) in &timelines {
        let parent = status::parent(topic).and_then(|parent| timelines.get(&(subject, parent)));
        match topic {
            "step" => {}
            "event" => mismatches.extend(compare_events(subject, sides).map(Mismatch::Event)),
            "stopTimeout" => mismatches.extend(compare_timeouts(subject, sides)),
            _ => mismatches.extend(compare_field(subject, topic, sides, parent, end).into_iter().map(Mismatch::Status)),
        }
    }
    mismatches
}

/// The values of one subject and topic, in the kubelet's time.
type Timeline<'a> = Vec<(Millis, &'a str)>;

/// Returns the steps in Husk's order, if each subject has the same sequence of steps in both traces.
fn pair_steps<'a>(kubelet: &'a [Entry], husk: &'a [Entry]) -> Result<Vec<Step<'a>>, Mismatch<'a>> {
    let mut unpaired: Vec<_> = kubelet.iter().filter(|entry| entry.topic == "step").collect();
    let mut steps = Vec::new();
    for entry in husk.iter().filter(|entry| entry.topic == "step") {
        let next = unpaired.iter().position(|other| other.subject == entry.subject).map(|index| unpaired.remove(index));
        let Some(other) = next.filter(|other| other.value == entry.value) else {
            return Err(Mismatch::Steps(format!("Husk has {entry:?}, the kubelet {next:?}")));
        };
        steps.push(Step { subject: &entry.subject, name: &entry.value, kubelet: other.at, husk: entry.at });
    }

    if unpaired.is_empty() { Ok(steps) } else { Err(Mismatch::Steps(format!("Husk lacks {unpaired:?}"))) }
}

fn compare_steps<'a>(steps: &[Step<'a>]) -> Vec<Mismatch<'a>> {
    let mut mismatches = Vec::new();
    for (index, &step) in steps.iter().enumerate().skip(1) {
        for earlier in steps[..index].iter().filter(|earlier| earlier.kubelet > step.kubelet) {
            if (earlier.kubelet - step.kubelet).max(step.husk - earlier.husk) > SIMULTANEOUS {
                mismatches.push(Mismatch::Steps(format!("only Husk has {earlier:?} before {step:?}")));
            }
        }

        // The scenario determines the times of requests.
        let is_request = matches!(step.name, "apply" | "delete");
        let previous = steps[index - 1];
        let late = (step.kubelet - previous.kubelet) - (step.husk - previous.husk);
        let latest = if step.name == "gone" { REMOVAL_TOLERANCE } else { TOLERANCE };
        if !is_request && !(-TOLERANCE..=latest).contains(&late) {
            mismatches.push(Mismatch::Time(Delay { previous, step, late }));
        }
    }
    mismatches
}

/// Converts the time of one of Husk's entries by way of the step that it belongs to, or else the last step. The
/// kubelet's delays therefore do not add up.
fn kubelet_time(steps: &[Step<'_>], entry: &Entry) -> Millis {
    let at = entry.at;
    if let Some(own) = steps.iter().rfind(|step| step.subject == entry.subject && (step.husk - at).abs() <= LEAD) {
        return own.kubelet + at - own.husk;
    }

    let (before, after) = steps.split_at(steps.partition_point(|step| step.husk <= at + LEAD));
    let converted = before.last().map_or(at, |step| step.kubelet + at - step.husk);
    after.first().map_or(converted, |next| converted.min(next.kubelet))
}

/// Returns the spans in which a field differs for longer than the tolerance, unless the field that it qualifies does.
fn compare_field<'a>(
    subject: &'a str,
    topic: &'a str,
    sides: &[Timeline<'a>; 2],
    parent: Option<&[Timeline<'a>; 2]>,
    end: Millis,
) -> Vec<Field<'a>> {
    let entries = sides.iter().chain(parent.into_iter().flatten()).flatten();
    let changes: BTreeSet<_> = entries.map(|(at, _)| end.min(*at)).chain([end]).collect();

    let spans = changes.iter().zip(changes.iter().skip(1)).filter_map(|(&from, &to)| {
        let value = |side: &Timeline<'a>| side.iter().rfind(|(at, _)| *at <= from).map_or("", |(_, value)| *value);
        let field = Field { subject, topic, kubelet: value(&sides[0]), husk: value(&sides[1]), from, to };
        parent.is_none_or(|[kubelet, husk]| value(kubelet) == value(husk)).then_some(field)
    });
    spans.filter(|field| field.kubelet != field.husk && field.to > field.from + TOLERANCE).collect()
}

/// Compares the seconds from each stop signal to the kill that would follow. The steps ensure equally many.
fn compare_timeouts<'a>(subject: &str, [kubelet, husk]: &[Timeline<'a>; 2]) -> impl Iterator<Item = Mismatch<'a>> {
    kubelet.iter().zip(husk).filter_map(move |((at, kubelet), (_, husk))| {
        let [recorded, replayed] = [kubelet, husk].map(|text| text.parse::<f64>().expect("a number"));
        let text = || format!("at {at}, the kubelet gives {subject} {kubelet} s to stop, and Husk {husk} s");
        ((recorded - replayed).abs() > TIMEOUT_TOLERANCE).then(|| Mismatch::Steps(text()))
    })
}

/// Returns the events that differ in their number or their times.
fn compare_events<'a>(subject: &'a str, sides: &[Timeline<'a>; 2]) -> impl Iterator<Item = Series<'a>> {
    let texts: BTreeSet<_> = sides.iter().flatten().map(|(_, text)| *text).collect();
    let series = texts.into_iter().map(move |text| {
        let times = |side: &Timeline<'a>| side.iter().filter(|event| event.1 == text).map(|event| event.0).collect();
        Series { subject, text, kubelet: times(&sides[0]), husk: times(&sides[1]) }
    });
    series.filter(|series| !are_close(&series.kubelet, &series.husk, TOLERANCE))
}

/// Returns whether two lists have the same times, within a tolerance.
pub(super) fn are_close(left: &[Millis], right: &[Millis], tolerance: Millis) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| (left - right).abs() <= tolerance)
}
