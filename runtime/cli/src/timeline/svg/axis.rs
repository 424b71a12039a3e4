//! The time axis.

use std::time::Duration;

use husk_core::Instant;
use husk_core::duration::HumanDuration;
use husk_timeline::Timeline;

use super::canvas::{Canvas, Text};

/// Round tick intervals to choose from, in seconds.
const STEPS: [f64; 19] = [
    0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0, 900.0, 1800.0, 3600.0, 7200.0, 14400.0,
    21600.0,
];
/// Minimum distance between ticks, in pixels.
const MIN_TICK_SPACING: f64 = 62.0;
/// Minimum width of a state's bar, so that even the shortest state is visible.
const MIN_BAR_WIDTH: f64 = 1.2;

/// The horizontal time axis.
pub(super) struct Axis {
    left: f64,
    right: f64,
    origin: Instant,
    /// Start of the axis, in seconds since the origin.
    start_seconds: f64,
    /// Length of the axis, in seconds.
    seconds: f64,
}

impl Axis {
    /// Creates an axis that spans a timeline.
    pub(super) fn new(timeline: &Timeline, left: f64, right: f64) -> Self {
        let start_seconds = timeline.after(timeline.begin).as_secs_f64();
        let seconds = (timeline.end - timeline.begin).as_secs_f64().max(0.1);
        Self { left, right, origin: timeline.origin, start_seconds, seconds }
    }

    /// Returns the x coordinate of an instant.
    pub(super) fn x(&self, at: Instant) -> f64 {
        self.x_of(at.saturating_since(self.origin).as_secs_f64())
    }

    /// Returns the duration that corresponds to a width.
    pub(super) fn time(&self, width: f64) -> Duration {
        Duration::from_secs_f64(width * self.seconds / (self.right - self.left))
    }

    fn x_of(&self, seconds: f64) -> f64 {
        self.left + (self.right - self.left) * ((seconds - self.start_seconds) / self.seconds).clamp(0.0, 1.0)
    }

    /// Returns the x coordinate and width of an interval, leaving a small gap to the next one.
    pub(super) fn interval(&self, from: Instant, to: Instant) -> (f64, f64) {
        let (x, end) = (self.x(from), self.x(to));
        (x, (end - x - 0.8).max(MIN_BAR_WIDTH))
    }

    /// Draws faint vertical lines at the ticks.
    pub(super) fn draw_grid(&self, canvas: &mut Canvas, top: f64, bottom: f64) {
        for (x, _) in self.ticks() {
            canvas.line(x, top, x, bottom, "grid");
        }
    }

    /// Draws the axis with its labels.
    pub(super) fn draw_ticks(&self, canvas: &mut Canvas, y: f64) {
        canvas.line(self.left, y, self.right, y, "axis");
        for (x, seconds) in self.ticks() {
            canvas.line(x, y, x, y + 4.0, "axis");
            let label = HumanDuration(Duration::from_millis((seconds * 1000.0).round() as u64)).to_string();
            canvas.text(x, y + 17.0, &label, Text::class("tick").middle());
        }
    }

    /// Returns the x coordinate of each tick and its time in seconds since the origin.
    fn ticks(&self) -> Vec<(f64, f64)> {
        let max_ticks = (self.right - self.left) / MIN_TICK_SPACING;
        let largest_step = STEPS[STEPS.len() - 1];
        let step = STEPS.into_iter().find(|step| self.seconds / step <= max_ticks).unwrap_or_else(|| {
            // For spans of days, use a multiple of the largest step.
            largest_step * (self.seconds / largest_step / max_ticks).ceil()
        });
        let first_tick_index = (self.start_seconds / step).ceil();
        let ticks = (0..).map(|n| (first_tick_index + f64::from(n)) * step);
        ticks.take_while(|at| *at <= self.start_seconds + self.seconds).map(|at| (self.x_of(at), at)).collect()
    }
}
