//! The legend, which lists only the symbols that occur in the diagram.

use husk_timeline::{LaneState, Timeline};

use super::canvas::{Canvas, Text};
use super::labels;

/// A predicate on a lane state.
type StatePredicate = fn(&LaneState) -> bool;

/// CSS class, legend label and predicate of each lane state.
const STATES: [(&str, &str, StatePredicate); 9] = [
    ("s-waiting", "waiting", |s| matches!(s, LaneState::Waiting(_))),
    ("s-pulling", "pulling the image", |s| matches!(s, LaneState::Pulling)),
    ("s-starting", "starting", |s| matches!(s, LaneState::Starting)),
    ("s-running", "running", |s| matches!(s, LaneState::Running)),
    ("s-ready", "ready", |s| matches!(s, LaneState::Ready)),
    ("s-stopping", "stopping", |s| matches!(s, LaneState::Stopping)),
    ("s-hatched", "back-off", |s| matches!(s, LaneState::BackOff(_))),
    ("s-succeeded", "exited 0", |s| matches!(s, LaneState::Succeeded(_))),
    ("s-failed", "failed", |s| matches!(s, LaneState::Failed(..))),
];

/// Draws the legend from `top` down, wrapping at `right`. Returns its bottom coordinate.
pub(super) fn draw(canvas: &mut Canvas, timeline: &Timeline, left: f64, right: f64, top: f64) -> f64 {
    let states = || timeline.lanes.iter().flat_map(|lane| &lane.states).map(|(_, state)| state);
    let probes = || timeline.lanes.iter().flat_map(|lane| &lane.probes);
    let (mut x, mut y) = (left, top);
    let mut reserve = |width: f64| {
        if x + width > right {
            (x, y) = (left, y + 20.0);
        }
        x += width;
        (x - width, y)
    };
    for (class, label, matches_state) in STATES {
        if states().any(matches_state) {
            let (x, y) = reserve(labels::width(label) + 38.0);
            canvas.bar(x, y - 9.0, 16.0, 11.0, class, label);
            canvas.text(x + 21.0, y, label, Text::class("tick"));
        }
    }
    if probes().any(|probe| probe.ok) {
        let (x, y) = reserve(labels::width("probe succeeded") + 30.0);
        canvas.dot(x + 5.0, y - 3.5, 2.6, "probe-ok");
        canvas.text(x + 13.0, y, "probe succeeded", Text::class("tick"));
    }
    if probes().any(|probe| !probe.ok) {
        let (x, y) = reserve(labels::width("probe failed") + 30.0);
        canvas.cross(x + 5.0, y - 3.5, 2.6, "probe-bad");
        canvas.text(x + 13.0, y, "probe failed", Text::class("tick"));
    }
    reserve(0.0).1
}
