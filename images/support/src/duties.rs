//! The log lines with the state of a guest's duties, by which the node compares two versions of a pod.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

/// Maximum number of entries in a line.
const MAX_ENTRIES: usize = 256;
/// Maximum size of the entries, which leaves room for the prefixes within 8 KiB.
const MAX_BYTES: usize = 8000;

/// The state of a duty.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    /// The guest fulfils the duty.
    Ok,
    /// The duty fails with this symptom. It is one stable word, because the node compares again when it changes.
    Failing(&'static str),
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failing(symptom) => symptom,
        }
    }
}

/// The state of one duty without its brief failures, so that one lost packet fails no trial.
#[derive(Clone, Copy, Default)]
pub struct Debounced {
    confirmed: Option<State>,
    /// A new failure, and the time from which it counts.
    pending: Option<(State, Duration)>,
}

impl Debounced {
    /// Records an observation. The first one and a recovery count at once, and a new symptom after `delay`.
    pub fn update(&mut self, now: Duration, state: State, delay: Duration) {
        let due = self.due().unwrap_or(Duration::MAX).min(now + delay);
        let is_new_failure = state != State::Ok && self.confirmed.is_some_and(|confirmed| confirmed != state);

        self.pending = (is_new_failure && now < due).then_some((state, due));
        if self.pending.is_none() {
            self.confirmed = Some(state);
        }
    }

    /// Returns the state to report, or `None` before the first observation.
    pub fn get(&self, now: Duration) -> Option<State> {
        self.pending.filter(|(_, due)| now >= *due).map(|(state, _)| state).or(self.confirmed)
    }

    /// Returns the time from which a new failure counts.
    pub fn due(&self) -> Option<Duration> {
        self.pending.map(|(_, due)| due)
    }
}

/// Returns a user's name for something as one level of a duty's name.
pub fn level(name: &str) -> String {
    name.replace(|c: char| c.is_whitespace() || c.is_control() || c == '/', "_")
}

/// Logs `husk.dev/duties` and `husk.dev/working` when either changes.
#[derive(Default)]
pub struct Reporter {
    entries: String,
    counts: Option<[usize; 2]>,
}

impl Reporter {
    /// Reports all duties, and the numbers of fulfilled and of all tasks. If the line is full, later duties are omitted.
    pub fn report<N: AsRef<str> + Ord>(
        &mut self,
        duties: impl IntoIterator<Item = (N, State)>,
        counts: [usize; 2],
        cause: fmt::Arguments<'_>,
    ) {
        let entries = format_entries(duties);
        if self.counts == Some(counts) && self.entries == entries {
            return;
        }

        let [working, total] = counts;
        husk_guest::info!("husk.dev/duties: {entries}");
        match working == total {
            true => husk_guest::info!("husk.dev/working: {working}/{total}"),
            false => husk_guest::info!("husk.dev/working: {working}/{total} {cause}"),
        }
        *self = Self { entries, counts: Some(counts) };
    }

    /// Returns the entries and the counts of the last report.
    pub fn reported(&self) -> Option<(&str, [usize; 2])> {
        Some((&self.entries, self.counts?))
    }
}

fn format_entries<N: AsRef<str> + Ord>(duties: impl IntoIterator<Item = (N, State)>) -> String {
    let mut entries = BTreeMap::new();
    let mut size = 0;
    for (name, state) in duties {
        size += name.as_ref().len() + state.word().len() + 2;
        if size > MAX_BYTES || entries.len() == MAX_ENTRIES {
            break;
        }

        // Two of the user's names can have the same level, and then a failure of either counts.
        let entry = entries.entry(name).or_insert(state);
        if *entry == State::Ok {
            *entry = state;
        }
    }

    let mut line = String::new();
    for (name, state) in entries {
        let separator = if line.is_empty() { "" } else { " " };
        // Writing to a string cannot fail.
        let _ = write!(line, "{separator}{}={}", name.as_ref(), state.word());
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: State = State::Failing("timeout");

    #[test]
    fn only_a_lasting_failure_counts() {
        let mut duty = Debounced::default();
        for second in 0..200 {
            let now = Duration::from_secs(second);
            let state = if matches!(second, ..3 | 10..29 | 100..150) { TIMEOUT } else { State::Ok };
            duty.update(now, state, Duration::from_secs(20));
            assert_eq!(duty.get(now) == Some(TIMEOUT), matches!(second, ..3 | 120..150), "{second}");
        }
    }

    #[test]
    fn exchanged_failure_is_reported() {
        let mut reporter = Reporter::default();
        reporter.report([("b", TIMEOUT), ("a", State::Ok)], [1, 2], format_args!("b"));
        reporter.report([("b", State::Ok), ("a", TIMEOUT)], [1, 2], format_args!("a"));
        assert_eq!(reporter.reported(), Some(("a=timeout b=ok", [1, 2])));
    }

    #[test]
    fn equal_levels_share_an_entry() {
        let duties = [("a b", State::Ok), ("a/b", TIMEOUT), ("a\tb", State::Ok)];
        assert_eq!(format_entries(duties.map(|(name, state)| (level(name), state))), "a_b=timeout");
    }

    #[test]
    fn full_line_keeps_the_first_duties() {
        for (width, expected) in [(4, MAX_ENTRIES), (191, 40)] {
            let line = format_entries((0..1000).rev().map(|number| (format!("{number:0width$}"), TIMEOUT)));
            assert_eq!(line.split(' ').count(), expected);
            assert!(line.len() < MAX_BYTES && line.ends_with("0999=timeout"));
        }
    }
}
