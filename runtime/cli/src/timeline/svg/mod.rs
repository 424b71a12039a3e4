//! Draws a timeline as SVG: one lane per container on a shared time axis, with the pod's phase above.
//!
//! The diagram embeds a style sheet with a light and a dark palette, so that it is legible in a README with either
//! theme.

mod axis;
mod canvas;
mod labels;
mod lanes;
mod legend;
mod palette;

use husk_core::Instant;
use husk_core::duration::HumanDuration;
use husk_core::status::{ConditionStatus, Phase};
use husk_timeline::Timeline;

use self::axis::Axis;
use self::canvas::{Canvas, Text};
use super::clock::local;

/// Width of the diagram.
const WIDTH: f64 = 1120.0;
/// The x coordinate at which the time axis starts. The names are to its left.
const LEFT: f64 = 158.0;
/// Right margin.
const RIGHT: f64 = 28.0;
/// Height of the header with the title and subtitle.
const HEADER_HEIGHT: f64 = 64.0;
/// Height of the phase band.
const PHASE_HEIGHT: f64 = 22.0;

/// Draws a timeline with the given subtitle.
pub(crate) fn draw(timeline: &Timeline, subtitle: &str) -> String {
    let axis = Axis::new(timeline, LEFT, WIDTH - RIGHT);
    let mut canvas = Canvas::new(WIDTH);
    canvas.text(24.0, 30.0, &timeline.pod, Text::class("title"));
    canvas.text(24.0, 49.0, subtitle, Text::class("soft"));

    let lanes_top = HEADER_HEIGHT + PHASE_HEIGHT + 20.0;
    let heights: Vec<f64> = timeline.lanes.iter().map(lanes::height).collect();
    let lanes_bottom = lanes_top + heights.iter().sum::<f64>() + lanes::GROUP_GAP * lanes::group_gap_count(timeline);
    axis.draw_grid(&mut canvas, HEADER_HEIGHT, lanes_bottom);
    draw_phases(&mut canvas, &axis, timeline);
    lanes::draw(&mut canvas, &axis, timeline, lanes_top);
    draw_interruptions(&mut canvas, &axis, timeline, lanes_bottom);
    draw_deletions(&mut canvas, &axis, timeline, lanes_bottom);
    axis.draw_ticks(&mut canvas, lanes_bottom);
    let bottom = legend::draw(&mut canvas, timeline, 24.0, WIDTH - RIGHT, lanes_bottom + 46.0);
    canvas.finish(bottom + 20.0, &format!("Timeline of pod {}", timeline.pod))
}

/// Draws the phase band, and below it a thin strip that is green while the pod is Ready.
fn draw_phases(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline) {
    canvas.text(24.0, HEADER_HEIGHT + 15.0, "pod", Text::class("name"));
    canvas.text(LEFT - 12.0, HEADER_HEIGHT + 15.0, "phase", Text::class("tag").end());
    for (from, to, phase) in timeline.spans(&timeline.phases) {
        let (x, width) = axis.interval(from, to);
        let class = match phase {
            Phase::Pending => "phase-pending",
            Phase::Running => "phase-running",
            Phase::Succeeded => "phase-succeeded",
            Phase::Failed => "phase-failed",
            Phase::Unknown => "phase-unknown",
        };
        let title = format!("{} {}", phase.as_str(), format_interval(timeline, from, to));
        canvas.bar(x, HEADER_HEIGHT, width, PHASE_HEIGHT, class, &title);
        if labels::fits(phase.as_str(), width) {
            canvas.text(x + 8.0, HEADER_HEIGHT + 15.0, phase.as_str(), Text::class("on-phase"));
        }
    }
    let ready: Vec<_> = timeline.conditions.iter().filter(|c| c.kind == "Ready").map(|c| (c.at, c.status)).collect();
    canvas.text(LEFT - 12.0, HEADER_HEIGHT + PHASE_HEIGHT + 12.0, "ready", Text::class("tag").end());
    for (from, to, status) in timeline.spans(&ready) {
        let (x, width) = axis.interval(from, to);
        let class = if *status == ConditionStatus::True { "s-ready" } else { "not-ready" };
        canvas.bar(
            x,
            HEADER_HEIGHT + PHASE_HEIGHT + 6.0,
            width,
            5.0,
            class,
            &format!("Ready {}", format_interval(timeline, from, to)),
        );
    }
}

/// Draws vertical lines across all lanes at each deletion request and at the pod's removal.
fn draw_deletions(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline, bottom: f64) {
    let gone = timeline.gone.map(|gone| axis.x(gone));
    for (n, deleted) in timeline.deleted.iter().enumerate() {
        let x = axis.x(*deleted);
        canvas.line(x, HEADER_HEIGHT - 6.0, x, bottom, "cut");
        let label = if n == 0 { "delete" } else { "delete again" };
        let text = Text::class("cut-label");
        match gone {
            Some(gone) if gone - x < 50.0 => canvas.text(x + 2.0, HEADER_HEIGHT - 10.0, label, text.end()),
            _ => canvas.text(x, HEADER_HEIGHT - 10.0, label, text.middle()),
        }
    }
    if let Some(x) = gone {
        canvas.line(x, HEADER_HEIGHT - 6.0, x, bottom, "gone");
        canvas.text(x - 2.0, HEADER_HEIGHT - 10.0, "gone", Text::class("tick"));
    }
}

/// Draws vertical lines across all lanes where an interruption, such as an agent restart, ended all container
/// instances.
fn draw_interruptions(canvas: &mut Canvas, axis: &Axis, timeline: &Timeline, bottom: f64) {
    for (when, interruption) in &timeline.interruptions {
        let x = axis.x(*when);
        canvas.line(x, HEADER_HEIGHT - 6.0, x, bottom, "gone");
        let text = Text::class("tick");
        let label = format!("{} {}", interruption.description(), format_instant(timeline, *when));
        let text = if x > WIDTH - RIGHT - labels::width(&label) { text.end() } else { text };
        canvas.text(x, HEADER_HEIGHT - 10.0, &label, text);
    }
}

/// Formats an instant as elapsed time, followed by the wall-clock time if it is known.
fn format_instant(timeline: &Timeline, instant: Instant) -> String {
    let after = HumanDuration(timeline.after(instant));
    timeline.wall(instant).map_or_else(|| after.to_string(), |time| format!("{after} ({})", local(time)))
}

fn format_interval(timeline: &Timeline, from: Instant, to: Instant) -> String {
    format!("from {} to {}", format_instant(timeline, from), format_instant(timeline, to))
}
