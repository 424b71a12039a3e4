//! The lanes of the diagram, one per container: a bar of states, with marks for exits and events above it and probe
//! results below it. All sizes are in pixels.

use husk_core::Instant;
use husk_timeline::{Lane, LaneState, Mark, Role, Timeline};

use super::axis::Axis;
use super::canvas::{Canvas, Text};
use super::labels::{self, Label};
use super::{LEFT, RIGHT, WIDTH, format_instant, format_interval};

/// Height reserved for marks and their labels.
const MARKS_HEIGHT: f64 = 20.0;
/// Height of the bar.
const BAR_HEIGHT: f64 = 20.0;
/// Height of a row of probes.
const PROBE_ROW_HEIGHT: f64 = 11.0;
/// Space under a lane.
const GAP: f64 = 12.0;
/// Space between init containers and app containers.
pub(super) const GROUP_GAP: f64 = 12.0;
/// Minimum distance between probe results. Closer ones are drawn as one.
const MIN_PROBE_SPACING: f64 = 5.0;

/// Returns the height of a lane.
pub(super) fn height(lane: &Lane) -> f64 {
    MARKS_HEIGHT + BAR_HEIGHT + lane.probe_kinds.len() as f64 * PROBE_ROW_HEIGHT + GAP
}

/// Returns the number of gaps between init and app containers.
pub(super) fn group_gap_count(timeline: &Timeline) -> f64 {
    let starts = timeline.lanes.windows(2).filter(|pair| is_init(&pair[0]) && !is_init(&pair[1])).count();
    starts as f64
}

/// Draws all lanes from `top` down.
pub(super) fn draw(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline, top: f64) {
    let mut y = top;
    let mut last: Option<&Lane> = None;
    for lane in &timeline.lanes {
        if last.is_some_and(|last| is_init(last) && !is_init(lane)) {
            canvas.line(24.0, y + 2.0, WIDTH - RIGHT, y + 2.0, "split");
            y += GROUP_GAP;
        }
        draw_lane(canvas, axis, timeline, lane, y);
        y += height(lane);
        last = Some(lane);
    }
}

fn is_init(lane: &Lane) -> bool {
    matches!(lane.role, Role::Init | Role::Sidecar)
}

fn draw_lane(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline, lane: &Lane, top: f64) {
    let bar = top + MARKS_HEIGHT;
    canvas.text(24.0, bar + 14.5, &shorten(&lane.name, 15), Text::class("name"));
    canvas.text(24.0, bar + 0.5, lane.role.as_str(), Text::class("tag"));
    for (from, to, state) in timeline.spans(&lane.states) {
        let instance = 1 + lane.exits.iter().filter(|exit| exit.at <= from).count();
        draw_state(canvas, axis, timeline, (from, to, state), bar, instance);
    }
    draw_marks(canvas, axis, timeline, lane, bar);
    for (row, kind) in lane.probe_kinds.iter().enumerate() {
        let y = bar + BAR_HEIGHT + 8.0 + row as f64 * PROBE_ROW_HEIGHT;
        let name = kind.as_str().to_lowercase();
        canvas.text(LEFT - 12.0, y + 3.0, &name, Text::class("tag").end());
        let mut drawn: Option<(f64, bool)> = None;
        let min_interval = axis.time(MIN_PROBE_SPACING);
        let probes = lane.probes.iter().filter(|probe| probe.kind == *kind);
        let each = probes.flat_map(|probe| probe.times(min_interval).map(|at| (at, probe.ok)));
        for (at, ok) in each.filter(|(at, _)| *at >= timeline.begin) {
            let x = axis.x(at);
            if drawn.is_some_and(|(last, last_ok)| last_ok == ok && x - last < MIN_PROBE_SPACING) {
                continue;
            }
            drawn = Some((x, ok));
            if ok {
                canvas.dot(x, y, 2.4, "probe-ok");
            } else {
                canvas.cross(x, y, 2.4, "probe-bad");
            }
        }
    }
}

fn draw_state(
    canvas: &mut Canvas,
    axis: &Axis,
    timeline: &Timeline,
    (from, to, state): (Instant, Instant, &LaneState),
    y: f64,
    instance: usize,
) {
    let (x, width) = axis.interval(from, to);
    let (class, text_class) = match state {
        LaneState::Waiting(_) => ("s-waiting", "on-soft"),
        LaneState::Pulling => ("s-pulling", "on-soft"),
        LaneState::BackOff(_) => ("s-hatched", "on-soft"),
        LaneState::Starting => ("s-starting", "on-soft"),
        LaneState::Running => ("s-running", "on-strong"),
        LaneState::Ready => ("s-ready", "on-strong"),
        LaneState::Stopping => ("s-stopping", "on-strong"),
        LaneState::Succeeded(_) => ("s-succeeded", "on-soft"),
        LaneState::Failed(..) => ("s-failed", "on-soft"),
    };
    let title = format!("{} {} {}", state.as_str(), state.detail(), format_interval(timeline, from, to));
    canvas.bar(x, y, width, BAR_HEIGHT, class, title.trim());
    let state_name = state.as_str();
    let long = match state {
        LaneState::Waiting(reason) if !reason.is_empty() => reason.to_string(),
        LaneState::Succeeded(reason) => reason.to_string(),
        LaneState::Failed(code, reason) => format!("{reason} ({code})"),
        // Text on a hatched bar is hard to read, so only the legend labels it.
        LaneState::BackOff(_) => return,
        LaneState::Running | LaneState::Ready if instance > 1 => format!("{state_name}, attempt {instance}"),
        _ => state_name.to_owned(),
    };
    if let Some(text) = [long.as_str(), state_name].into_iter().find(|text| labels::fits(text, width)) {
        canvas.text(x + 7.0, y + 13.8, text, Text::class(text_class));
    }
}

/// Draws container exits and events as pointers above the bar, with labels where they fit.
fn draw_marks(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline, lane: &Lane, bar: f64) {
    let (mut candidates, mut marks) = (Vec::new(), Vec::new());
    for exit in &lane.exits {
        let x = axis.x(exit.at);
        let succeeded = exit.code == 0;
        let (class, label) = if succeeded { ("well", "well-label") } else { ("bad", "bad-label") };
        marks.push(x);
        canvas.pointer(
            x,
            bar - 1.5,
            class,
            &format!("exit {} {} at {}", exit.code, exit.reason, format_instant(timeline, exit.at)),
        );
        let text = if exit.reason == "OOMKilled" { "OOMKilled".into() } else { format!("exit {}", exit.code) };
        candidates.push(Label { x, text, class: label, rank: 0 });
    }
    for event in timeline.events.iter().filter(|event| event.container.as_deref() == Some(&lane.name)) {
        let x = axis.x(event.at);
        let overlaps_exit = lane.exits.iter().any(|exit| (axis.x(exit.at) - x).abs() < 0.5);
        if !overlaps_exit {
            marks.push(x);
            let title = format!("{}: {} at {}", event.reason, event.message, format_instant(timeline, event.at));
            canvas.pointer(x, bar - 1.5, if event.warning { "warn" } else { "event" }, &title);
        }
        if let Some(rank) = rank(event) {
            let class = if event.warning { "warn-label" } else { "event-label" };
            candidates.push(Label { x, text: event.reason.clone(), class, rank });
        }
    }
    for (from, label) in labels::place(candidates, &marks, LEFT - 2.0, WIDTH - RIGHT + 2.0) {
        canvas.text(from, bar - 4.0, &label.text, Text::class(label.class));
    }
}

/// Returns the priority of an event's label. The events of every normal start get no label.
fn rank(event: &Mark) -> Option<u8> {
    match event.reason.as_str() {
        "Pulling" | "Pulled" | "Compiling" | "Created" | husk_timeline::USAGE => None,
        "Unhealthy" | "Killing" => Some(1),
        // The hatching already shows this.
        "BackOff" => Some(3),
        "Started" => Some(4),
        _ if event.warning => Some(1),
        _ => Some(2),
    }
}

fn shorten(name: &str, max_len: usize) -> String {
    if name.chars().count() <= max_len {
        return name.to_owned();
    }
    let head: String = name.chars().take(max_len - 1).collect();
    format!("{head}…")
}
