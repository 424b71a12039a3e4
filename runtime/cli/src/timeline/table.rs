//! Renders a timeline as a table of changes.

use std::fmt::Write;

use husk_core::Instant;
use husk_core::duration::HumanDuration;
use husk_timeline::{Kind, Row, Timeline, rows};

use super::clock::local;
use crate::out::printable;

/// Returns the table. A recorded timeline also gets a column with the wall-clock time.
pub(crate) fn table(timeline: &Timeline) -> String {
    let rows = rows(timeline);
    let width = |cell: fn(&Row) -> &str, title: &str| {
        rows.iter().map(|row| cell(row).chars().count()).max().unwrap_or(0).max(title.len())
    };
    let after = |row: &Row| HumanDuration(timeline.after(row.at)).to_string();
    let time_width = rows.iter().map(|row| after(row).len()).max().unwrap_or(0).max("AFTER".len());
    let (container_width, what_width) = (width(subject_name, "CONTAINER"), width(|row| &row.what, "WHAT"));
    let mut out = String::new();
    let mut line = |clock: &str, [after, who, kind, what, detail]: [&str; 5]| {
        let text =
            format!("{clock}{after:>time_width$}  {who:<container_width$}  {kind:<9}  {what:<what_width$}  {detail}");
        out.push_str(text.trim_end());
        out.push('\n');
    };
    let has_wall_clock = timeline.start.is_some();
    let titles = ["CONTAINER", "KIND", "WHAT", "DETAIL"];
    let [who_title, kind, what, detail] = titles;
    match has_wall_clock {
        true => line(&format!("{:<19}  ", "TIME"), ["AFTER", who_title, kind, what, detail]),
        false => line("", ["TIME", who_title, kind, what, detail]),
    }
    for row in &rows {
        let kind = match row.kind {
            Kind::Node => "node",
            Kind::Pod => "pod",
            Kind::Event if row.warning => "event !",
            Kind::Event => "event",
            Kind::State => "state",
            Kind::Condition => "condition",
            Kind::Phase => "phase",
        };
        let clock = timeline.wall(row.at).map(|time| format!("{}  ", local(time))).unwrap_or_default();
        line(&clock, [&after(row), subject_name(row), kind, &row.what, &printable(&row.detail)]);
    }
    out.push_str(&summary(timeline));
    out
}

fn subject_name(row: &Row) -> &str {
    match (row.kind, &row.container) {
        (Kind::Node, _) => "(node)",
        (_, Some(container)) => container,
        (_, None) => "(pod)",
    }
}

/// Returns a short summary of the outcome.
fn summary(timeline: &Timeline) -> String {
    let mut out = String::new();
    let end = HumanDuration(timeline.duration());
    let state = if timeline.gone.is_some() { "gone" } else { timeline.last_phase().as_str() };
    let _ = write!(out, "\n{} is {state} after {end}.", timeline.pod);
    let restarts: Vec<_> =
        timeline.lanes.iter().filter(|l| l.restarts > 0).map(|l| format!("{} {}", l.name, l.restarts)).collect();
    if !restarts.is_empty() {
        let _ = write!(out, " Restarts: {}.", restarts.join(", "));
    }
    out.push('\n');
    if let Some(since) = timeline.complete_since.filter(|since| *since > timeline.begin) {
        let _ = writeln!(out, "{}", incomplete_note(timeline, since));
    }
    out
}

/// Explains why the history before `since` is incomplete.
fn incomplete_note(timeline: &Timeline, since: Instant) -> String {
    let time = timeline.wall(since).map_or_else(|| HumanDuration(timeline.after(since)).to_string(), local);
    match timeline.interruptions.iter().any(|(at, _)| *at == since) {
        true => format!("The agent restarted at {time}: earlier history comes from the pod's checkpoint."),
        false => format!("History before {time} exceeded the agent's buffer: only states that lasted are shown."),
    }
}
